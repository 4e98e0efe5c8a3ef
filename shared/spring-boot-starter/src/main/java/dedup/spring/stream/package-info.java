/** Finishes Spring Cloud Stream batches after a rejection. Internal, not API. */
package dedup.spring.stream;
