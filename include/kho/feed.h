/* feed.h: the change feed of a collection (R9).
 *
 * A feed delivers the current state of each key that has changed, and not every version in between.
 * It guarantees the following:
 * - Every acknowledged write is delivered at least once, at that version or a newer one.
 * - It delivers only what a get could return.
 * - A key's version never decreases, even after a resume. Different keys have no order.
 *
 * The feed works in rounds. A round delivers everything that was acknowledged before it began. The
 * first round omits the keys that were deleted before it began, because they may have been erased.
 * A consumer that starts with a first cursor must therefore start with an empty copy. The first
 * page is empty, so a consumer that stores every cursor has one before it has any record. The rules
 * of kho.h for asynchronous calls apply. */
#ifndef KHO_FEED_H
#define KHO_FEED_H

#include <kho/kho.h>

#ifdef __cplusplus
extern "C" {
#endif

struct kho_feed;

/* The position from which a feed resumes. A zeroed cursor is the start, from which the feed first
 * delivers all records. A cursor is plain bytes. It stays valid through compaction, repair and
 * changes of the nodes, for at least the collection's keep_deletes_s. */
struct kho_feed_cursor {
    uint8_t bytes[48];
};

enum kho_feed_start {
    KHO_FEED_FROM_START = 0, /* all records, and then the changes */
    KHO_FEED_FROM_NOW = 1    /* all writes that begin after the first page, and some earlier ones */
};

/* Makes a consumer's first cursor. The collection is divided into `parts` disjoint parts (1 to
 * 1,024). The consumer reads the one with the index `part`, from 0. Returns 0 or -EINVAL. */
KHO_API int kho_feed_cursor_init(enum kho_feed_start start, unsigned part, unsigned parts,
                                 struct kho_feed_cursor *ret_cursor);
/* Returns the time, in milliseconds since 1970 by the nodes' clocks, up to which everything has
 * been delivered. After a clock fault, it can be in the future (R15). Returns 0 if the first round
 * has not ended or the cursor is damaged. */
KHO_API uint64_t kho_feed_cursor_time_ms(const struct kho_feed_cursor *cursor);

/* How a feed reads. Zero selects the default of each member. */
struct kho_feed_options {
    /* If this is 1, results have no `value`, like those of kho_stat. The audit log then records
     * "stat" instead of "read", except for a record that the feed must rewrite (R8.7). */
    int headers_only;
    /* If this is 1, a first round with many small values reads them like kho_scan_open, with the
     * same speed and memory. It may omit a key that is deleted meanwhile. The cursor advances only
     * once per pass of the scan, so a resume repeats more. A feed that keeps being resumed before
     * its first pass has ended goes on without this option. Parts and `headers_only` ignore it. */
    int disk_order;
    /* If this is not 0, the feed skips a key whose newest value is longer, and does not read it.
     * That value may still be in doubt, and the consumer keeps what it had for the key. So use this
     * only where each key has either short or long values. All deletions are delivered. */
    size_t value_len_max;
    uint64_t reserved[2]; /* must be zero */
};

/* Creates a feed that starts at `from` (copied; NULL is the start), with `options` (copied; NULL
 * selects the defaults). A cursor does not contain them, and what a feed has skipped is not
 * delivered after a resume with other options. The caller frees *ret_feed with kho_feed_close.
 *
 * Returns 0, KHO_ECURSOR (the cursor is damaged), KHO_ECOLLECTIONNAME, KHO_ECLOSED, -ENOMEM or
 * -EINVAL. */
KHO_API int kho_feed_open(struct kho *client, const char *collection,
                          const struct kho_feed_cursor *from,
                          const struct kho_feed_options *options, struct kho_feed **ret_feed);

/* Receives a page. Each result has a key, a version, and either a value or `deleted`. Store
 * `cursor` once the results have been processed. `caught_up` is set on the last page of a round.
 * After a failure, there are no results and `cursor` is NULL. */
typedef void (*kho_feed_cb)(struct kho *client, int status, const struct kho_result *results,
                            size_t count, const struct kho_feed_cursor *cursor, int caught_up,
                            void *arg);

/* Fetches the next page, which may be empty. If nothing changes, an empty page with `caught_up`
 * arrives before the deadline, so a consumer simply calls this in a loop. A page that fails or is
 * cancelled skips nothing, so the feed can continue. `cb` must not be NULL.
 *
 * A page can fail like a get, and also with KHO_ECURSOR if the cursor belongs to another collection
 * or cluster, deletions after it may have been purged, or an admin has accepted a loss of data
 * since. A key that cannot be read makes the page fail, and is never skipped.
 *
 * Errors of the call: -EALREADY (the previous page is in flight), KHO_ECLOSED, -ENOMEM, -EINVAL. */
KHO_API int kho_feed_next(struct kho *client, struct kho_feed *feed, uint32_t deadline_ms,
                          kho_feed_cb cb, void *arg, kho_call_id *ret_call);
/* Frees a feed, and cancels its page in flight. This may be called in the feed's callback. A NULL
 * feed is allowed. Closing a client frees the feeds that are still open. */
KHO_API void kho_feed_close(struct kho *client, struct kho_feed *feed);

#ifdef __cplusplus
}
#endif

#endif
