/** Adapts RocketMQ's containers to waits and dead letters. Internal, not API. */
package dedup.spring.rocketmq;
