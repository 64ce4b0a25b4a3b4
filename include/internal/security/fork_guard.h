/* fork_guard.h: makes fork() wait while another thread is inside OpenSSL.
 *
 * OpenSSL has global locks and no handlers for fork(). A child that inherited a held lock would
 * hang in its first handshake. Code that calls OpenSSL in libkho therefore runs between these two
 * functions. They may be nested, and any number of threads may be between them at once. The code
 * between them must not call the program's callbacks, which may fork.
 *
 * Our threads may also outlive main(). Loading this module therefore tells OpenSSL 3 not to free
 * its state at exit. If OpenSSL does so nevertheless, it first waits like fork(), and
 * fork_guard_enter() never returns in other threads afterwards. With OpenSSL 4, that happens at
 * every exit, after the program's own handlers and destructors. */
#ifndef KHO_INTERNAL_SECURITY_FORK_GUARD_H
#define KHO_INTERNAL_SECURITY_FORK_GUARD_H

#include <stdbool.h>

void fork_guard_enter(void);
void fork_guard_leave(void);

/* Returns true if this thread has run OpenSSL's clean-up, in a process that has used the guard. It
 * must then not wait for any thread that calls OpenSSL. */
bool fork_guard_has_stopped_others(void);

#endif
