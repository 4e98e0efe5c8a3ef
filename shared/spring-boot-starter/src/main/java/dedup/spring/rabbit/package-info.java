/** Adapts Spring AMQP's containers and messages to rejections, acknowledgments and replies. Internal, not API. */
package dedup.spring.rabbit;
