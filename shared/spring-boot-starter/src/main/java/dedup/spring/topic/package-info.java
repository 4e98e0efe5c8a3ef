/** Creates the declared topics at startup and reports missing ones. Internal, not API. */
package dedup.spring.topic;
