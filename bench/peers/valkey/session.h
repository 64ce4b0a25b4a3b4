/* session.h: a connection to Valkey over TLS, on which calls are pipelined. hiredis encodes the
 * commands and parses the replies. Debian 12's version cannot use TLS by itself.
 *
 * Any failure, including an error reply, ends the program with a message and the exit code 1. */
#ifndef KHO_BENCH_PEERS_VALKEY_SESSION_H
#define KHO_BENCH_PEERS_VALKEY_SESSION_H

#include <hiredis/hiredis.h>

#include "bench/peers/generator/peer.h"

struct session;

/* Connects to the port in the load's option --at. The load is borrowed. */
struct session *session_open(const struct peer_load *load);
void session_close(struct session *session);
int session_socket(const struct session *session);

/* These queue one command each. A call has from 1 to PEER_BATCH_MAX records. */
void session_queue_put(struct session *session, const uint64_t *numbers, size_t count);
void session_queue_get(struct session *session, const uint64_t *numbers, size_t count);
/* Queues WAITAOF, whose reply comes once the primary and this many replicas have synced all earlier
 * puts of the session.
 *
 * WAITAOF asks the replicas for their state only once, and they respond before they sync. Unless
 * another call asks again, the reply then takes up to a second. With `wait_first`, a WAIT precedes
 * the command, so that the replicas have synced when it asks. */
void session_queue_sync(struct session *session, uint64_t replicas, bool wait_first);
/* Queues a command whose words are separated by spaces. */
void session_queue(struct session *session, const char *command);
void session_send(struct session *session);

/* Reads what has arrived, and blocks if nothing has. */
void session_receive(struct session *session);
/* Returns the next reply that has been received, or NULL. The caller frees it with
 * freeReplyObject(). */
redisReply *session_take(struct session *session);
/* Sends the queued commands, and waits for the next reply, which the caller frees. */
redisReply *session_await(struct session *session);

/* Checks that the reply of a get has these records, byte for byte. */
void session_check_get(const struct session *session, const redisReply *reply,
                       const uint64_t *numbers, size_t count);
/* Checks that the reply of WAITAOF confirms the primary and this many replicas. */
void session_check_sync(const redisReply *reply, uint64_t replicas);

#endif
