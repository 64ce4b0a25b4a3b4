/* handle_admin.h: handles the requests for statistics, the cluster map, flushes and damage
 * markers. */
#ifndef KHO_NODE_HANDLE_ADMIN_H
#define KHO_NODE_HANDLE_ADMIN_H

#include "node/rpc/backpressure.h"

enum serve_verdict serve_status(struct conn *conn, const struct wire_head *head,
                                const uint8_t *body, uint32_t len);
enum serve_verdict serve_map(struct conn *conn, const struct wire_head *head, const uint8_t *body,
                             uint32_t len);
enum serve_verdict serve_map_push(struct conn *conn, const struct wire_head *head,
                                  const uint8_t *body, uint32_t len);
enum serve_verdict serve_flush_request(struct conn *conn, const struct wire_head *head,
                                       const uint8_t *body, uint32_t len);
enum serve_verdict serve_episodes(struct conn *conn, const struct wire_head *head,
                                  const uint8_t *body, uint32_t len);
enum serve_verdict serve_episode_close(struct conn *conn, const struct wire_head *head,
                                       const uint8_t *body, uint32_t len);
enum serve_verdict serve_forget(struct conn *conn, const struct wire_head *head,
                                const uint8_t *body, uint32_t len);

/* A change of the map or of an episode was persisted, or not. */
void serve_admin_done(const struct store_done *done);
/* As shard_map_spread(). */
void serve_map_spread(struct serve *serve, uint64_t epoch);
/* Sets all of the shard's statistics; `stats` has STAT_COUNT entries. */
void serve_stats(const struct serve *serve, uint64_t *stats);

#endif
