/* shared_loop.h: lets the thread that owns a libuv loop lend it to other threads, the "callers".
 *
 * One thread at a time runs the loop, and may use whatever belongs to it. While nobody does, the
 * owner stands by: it sleeps until one of the loop's descriptors is ready or one of its timers is
 * due, and then takes the loop back. A caller can therefore leave the loop in any state, and taking
 * and leaving it wakes no thread.
 *
 *     OWNER --offer--> OFFERED --stand by--> FREE --take--> CALLER
 *       ^                                     | ^             |
 *       +------- the loop has work -----------+ +----leave----+
 *
 * A caller may also leave the descriptors to the program's own event loop, which then polls
 * `program_fd`. The owner still takes the loop back after 10 ms without a caller. A caller that
 * expects no input may leave them to nobody, which saves it two system calls. The owner then takes
 * the loop back after 20 ms. Timers are never delayed.
 *
 * Except for the first three, all functions need the mutex that was passed to shared_loop_init().
 */
#ifndef KHO_CLIENT_LIB_IO_SHARED_LOOP_H
#define KHO_CLIENT_LIB_IO_SHARED_LOOP_H

#include <pthread.h>
#include <stdint.h>

#include <uv.h>

enum loop_runner { RUNNER_OWNER, RUNNER_OFFERED, RUNNER_FREE, RUNNER_CALLER };
/* Who is woken if one of the loop's descriptors is ready. */
enum loop_watcher { WATCHER_NONE, WATCHER_OWNER, WATCHER_PROGRAM };

struct shared_loop {
    uv_loop_t *loop;
    pthread_mutex_t *mutex;
    pthread_cond_t offer_ended;
    enum loop_runner runner;
    enum loop_watcher watcher;
    int program_fd; /* an epoll descriptor that the program polls, or -1 */
    int standby_fd; /* the epoll descriptor on which the owner sleeps; -1 until the first offer */
    int alarm_fd;   /* a timerfd that wakes the owner; likewise */
    uint64_t alarm_ms; /* the loop's time at which it expires, or UINT64_MAX */
    uint64_t idle_ms;  /* the loop's time at which a caller last left it with WATCHER_NONE */
};

/* `loop` need not be initialised before the first offer. */
void shared_loop_init(struct shared_loop *shared, uv_loop_t *loop, pthread_mutex_t *mutex);
/* Creates `program_fd`, which is also readable whenever `ready_fd` is. Call this before the owner
 * starts. Returns 0 or -errno. */
int shared_loop_add_program(struct shared_loop *shared, int ready_fd);
void shared_loop_fini(struct shared_loop *shared);

/* Announces that the owner will call shared_loop_stand_by() after an iteration of the loop, which
 * must not block. It has no effect unless the owner runs the loop, if descriptors are short, or
 * with a libuv before 1.44.2. */
void shared_loop_offer(struct shared_loop *shared);
/* In the owner, between two iterations: if the loop has been offered, lends it, and returns once it
 * has work that no caller does. The mutex is released meanwhile. */
void shared_loop_stand_by(struct shared_loop *shared);
/* Makes the owner run the loop from now on. Whoever runs the loop may call this. */
void shared_loop_return(struct shared_loop *shared);

/* Takes the loop if it is free, or about to be. The mutex may be released meanwhile. Returns false
 * if another thread runs the loop, or if this thread has too little stack left for it. */
bool shared_loop_take(struct shared_loop *shared, enum loop_watcher watcher);
/* Ends a successful shared_loop_take(). WATCHER_NONE is only for a caller that has just polled,
 * and it means WATCHER_OWNER unless such callers follow each other closely. */
void shared_loop_leave(struct shared_loop *shared, enum loop_watcher watcher);
/* Notes that the program has polled. Returns true if the loop is free, and has left its descriptors
 * to the program. If another caller runs the loop, the program is woken again once that has left.
 */
bool shared_loop_note_poll(struct shared_loop *shared);
/* If the loop is free, makes the owner poll its descriptors. */
void shared_loop_watch(struct shared_loop *shared);

#endif
