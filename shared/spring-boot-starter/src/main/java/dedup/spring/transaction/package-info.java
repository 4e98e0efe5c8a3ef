/**
 * Records keys in step with the method's transaction: as claims, through SQL or in the inbox table.
 * Internal, not API.
 */
package dedup.spring.transaction;
