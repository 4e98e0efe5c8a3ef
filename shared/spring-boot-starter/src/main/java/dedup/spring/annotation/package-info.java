/** Validates the annotated methods and runs their calls. Internal, not API. */
package dedup.spring.annotation;
