/* queue_internal.h: the state of a completion queue, which its two halves share.
 *
 * queue.c has the public functions and everything that needs the lock. queue_thread.c has the
 * client's thread, which turns accepted tickets into calls of kho.h. While a caller has borrowed
 * the loop (shared_loop.h), that caller is "the client's thread" in these files. */
#ifndef KHO_CLIENT_LIB_API_QUEUE_INTERNAL_H
#define KHO_CLIENT_LIB_API_QUEUE_INTERNAL_H

#include <uv.h>

#include <internal/api/client.h>
#include <internal/base/quantities.h>

#include "client/lib/api/queue_order.h"
#include "client/lib/api/queue_ticket.h"
#include "client/lib/base/options.h"
#include "client/lib/io/shared_loop.h"

/* A scan or a feed of the queue's own client. */
struct open_scan {
    struct queue link;
    uint64_t number;
    bool is_feed;
    /* The one that applies is set, unless a host relay has had the scan or the feed until now. */
    struct kho_scan *scan;
    struct kho_feed *feed;
    struct kho_feed_cursor cursor; /* the feed's cursor from the latest page that was delivered */
    struct kho_feed_options options;
    const char *actor; /* `actor_text`, or NULL */
    char actor_text[KHO_ACTOR_MAX + 1];
    /* 0, or why continuing would skip records: -ENOMEM if a page could not be copied, and -ESTALE
     * after a fallback. A feed is then opened again, and a scan fails with this error. */
    int loss;
};

/* The state that only the client's thread uses while it runs. */
struct queue_thread {
    uv_thread_t id;
    uv_loop_t loop;
    uv_poll_t wake;         /* polls the queue's `wake_fd` */
    uv_timer_t timer;       /* ends the tickets in `line` and `reserved` at their deadline */
    uv_timer_t burst_timer; /* ends the wait for a burst of requests */
    uv_timer_t pause_timer; /* ends the earliest pause in `paused` */
    uv_timer_t wait_timer;  /* ends the poll of a caller whose wait has a timeout */
    struct kho *client;
    bool closing;
    bool has_lost_writes; /* a host relay may have left writes unfinished, which a flush must say */
    struct queue ended;   /* tickets that ended in this step; they are published together */
    struct queue paused;  /* writes in doubt that wait to present their token again */
    struct queue scans;
};

/* The tickets that share `bytes_max`. */
struct line {
    struct queue waiting; /* those that have no room yet, oldest first */
    uint64_t bytes;       /* the bytes that the others have reserved */
    struct line_order order;
};

/* What the submitter of a request does itself if it gets the loop. */
enum caller_part {
    CALLER_LEAVES, /* nothing */
    CALLER_SENDS,  /* kho_queue_submit() sends the request */
    CALLER_POLLS,  /* it does so too, and kho_queue_take() receives the responses */
    CALLER_WAITS   /* kho_queue_wait() runs the loop until the request has ended */
};

struct kho_queue {
    /* These members are constant. */
    struct kho_heap heap;
    unsigned forks; /* the value of os_forks() when the queue was opened */
    uint32_t deadline_ms;
    int wake_fd;  /* an eventfd that wakes the client's thread */
    int ready_fd; /* the eventfd of kho_queue_fd */

    bool hosted;     /* see queue_open_hosted() */
    bool lends_loop; /* callers may run the loop */

    struct queue_relay *relay; /* NULL unless the queue was opened with the option relay */
    struct queue_thread thread;

    /* The lock protects the remaining members. */
    pthread_mutex_t lock;
    bool is_relayed; /* `relay` gets the tickets, and `thread` is unused; a fallback ends that */
    uint64_t bytes_max;
    struct ticket **buckets; /* all tickets that have a tag, as a hash table */
    unsigned bucket_bits;
    size_t ticket_count;
    /* Puts may wait for compaction, so what must not wait for them has a line of its own (R4). */
    struct line line, delete_line;
    /* The deletes and erasures that wait for a put of their keys, ordered by `predecessor`. They
     * enter their line only afterwards, so that they hold up no others. */
    struct queue blocked;

    struct queue reserved;  /* tickets that now fit, and that the caller must submit again */
    struct queue accepted;  /* tickets that the client's thread has yet to start */
    struct queue cancelled; /* tickets that the client's thread has yet to cancel */
    struct queue completed; /* tickets whose completions kho_queue_take returns */
    struct queue events;    /* tickets that carry log events */
    struct queue spare;     /* tickets for reuse */
    size_t event_count, spare_count;
    uint64_t expiry_ns;      /* when to look for expired tickets in the lines and `reserved` next */
    size_t burst_expected;   /* how many more requests must arrive to wake the client's thread */
    struct shared_loop loop; /* says who may use `thread` */
    enum caller_part caller_part; /* of the latest request */
    size_t running_count;         /* the tickets in the state TICKET_ACCEPTED */
    unsigned lone_requests_due;   /* how many must not overlap before callers get the loop */
    bool wake_wanted, wake_written;
    bool wake_deferred; /* a ticket in `accepted` starts only once its caller waits for it */
    bool ready_written;
    uint64_t ready_unread; /* the writes to `ready_fd` that have begun, and have not been read */
    bool is_receiving; /* kho_queue_take() runs the loop, and takes the completions afterwards */
    bool shutting_down;
    bool closed; /* the client has closed, so no more tickets end */
};

/* --- queue.c, for the client's thread --------------------------------------------------------- */

/* The tickets that the client's thread must start (linked by `link`) or cancel (by `cancel_link`).
 */
struct queue_work {
    struct queue accepted;
    struct queue cancelled;
    uint64_t expiry_ns; /* when to collect work again, or UINT64_MAX */
    bool shutting_down;
};

/* Ends the tickets that have missed their deadline while waiting to be accepted, and moves the
 * pending work to `ret_work`. The thread must empty both of its lists before it calls
 * queue_publish(). After a wake-up, it must first read `wake_fd`, or the next one could be lost. */
void queue_collect_work(struct kho_queue *q, struct queue_work *ret_work);
/* Releases the bytes that the `ended` tickets reserved, and publishes their completions. Returns 0,
 * or the number of new requests that must now arrive before the client's thread is woken. If it is
 * not 0, the thread must soon call queue_end_burst() and queue_collect_work() on its own. */
size_t queue_publish(struct kho_queue *q, struct queue *ended);
/* Returns the ticket with this tag if it is in the state TICKET_ACCEPTED, and otherwise NULL. */
struct ticket *queue_find_accepted(struct kho_queue *q, uint64_t tag);
/* Ends the wait for a burst of requests, so that each request wakes the client's thread again. */
void queue_end_burst(struct kho_queue *q);
/* Clears `is_relayed`, and raises the limit of the lines to `bytes_max`. The thread must collect
 * work next, because it was not woken for the tickets that have been accepted until now. */
void queue_end_relaying(struct kho_queue *q, uint64_t bytes_max);
/* In the queue's own thread, before each iteration of the loop: lends the loop for as long as the
 * callers can do its work. Returns the mode for that iteration. */
uv_run_mode queue_lend_loop(struct kho_queue *q);
/* Reports that the client has closed. */
void queue_publish_closed(struct kho_queue *q);

/* Works like kho_queue_open for the host relay, which is the client's thread itself. The queue has
 * no limit on the bytes in flight, and signals no descriptor. The caller runs `thread.loop`, calls
 * queue_thread_work() after the queue's other functions, and takes the completions before each
 * poll. After a shutdown, it runs the loop to its end, and then destroys the queue. */
int queue_open_hosted(const struct kho_options *options, struct kho_queue **ret_queue);

/* --- queue_thread.c --------------------------------------------------------------------------- */

extern const char queue_detail_scan_lost[];

/* Opens the client and starts its thread. If the queue is hosted or has `relay`, the caller is that
 * thread instead. After an error, `q->thread` needs no cleanup. */
int queue_thread_start(struct kho_queue *q, const struct client_options *options);
/* After a fallback: takes over `open`, which begins an allocation of the queue's heap, for a feed
 * that continues at the cursor of its `first` request, or for a scan that is lost. */
void queue_thread_adopt_scan(struct kho_queue *q, struct open_scan *open,
                             const struct kho_request *first);
/* After a fallback: starts the `tickets` in their order, before any newer ones, and then runs the
 * client until it has closed. */
void queue_thread_take_over(struct kho_queue *q, struct queue *tickets);
/* In the client's thread: starts and cancels the tickets that are waiting for that. */
void queue_thread_work(struct kho_queue *q);
/* In a caller that has taken the loop: does the same, and sends the requests. */
void queue_thread_send(struct kho_queue *q);
/* In such a caller: runs one iteration of the loop, which blocks at most until `until_ns`. */
void queue_thread_poll(struct kho_queue *q, uint64_t until_ns);
/* In such a caller: returns true if the client has nothing to send, and awaits no response. */
bool queue_thread_is_idle(const struct kho_queue *q);
/* In the client's thread: closes the scans and feeds with the numbers `first` to `first + more`. */
void queue_thread_close_scans(struct kho_queue *q, uint64_t first, uint64_t more);
/* Waits for the thread, which ends once the queue has been shut down and the client has closed. */
void queue_thread_join(struct kho_queue *q);

#endif
