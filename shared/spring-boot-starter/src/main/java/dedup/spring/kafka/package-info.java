/** Adapts Spring Kafka's containers to waits and rejections. Internal, not API. */
package dedup.spring.kafka;
