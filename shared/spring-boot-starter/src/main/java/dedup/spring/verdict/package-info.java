/** Says whether a message runs, is skipped, waits or is rejected, and reports that. Internal, not API. */
package dedup.spring.verdict;
