/* handle_admin.h: handles requests for statistics, the cluster map, flushes and damage markers. */
#ifndef KHO_NODE_SERVER_ADMIN_HANDLE_ADMIN_H
#define KHO_NODE_SERVER_ADMIN_HANDLE_ADMIN_H

#include "node/rpc/backpressure.h"

enum frame_result handle_status(struct conn *conn, const struct wire_header *header,
                                const uint8_t *body, uint32_t len);
enum frame_result handle_map(struct conn *conn, const struct wire_header *header,
                             const uint8_t *body, uint32_t len);
enum frame_result handle_map_push(struct conn *conn, const struct wire_header *header,
                                  const uint8_t *body, uint32_t len);
enum frame_result handle_stamp(struct conn *conn, const struct wire_header *header,
                               const uint8_t *body, uint32_t len);
enum frame_result handle_flush(struct conn *conn, const struct wire_header *header,
                               const uint8_t *body, uint32_t len);
enum frame_result handle_damage_markers(struct conn *conn, const struct wire_header *header,
                                        const uint8_t *body, uint32_t len);
enum frame_result handle_marker_clear(struct conn *conn, const struct wire_header *header,
                                      const uint8_t *body, uint32_t len);
enum frame_result handle_discard(struct conn *conn, const struct wire_header *header,
                                 const uint8_t *body, uint32_t len);

/* Handles the store's result of persisting a map or a stamp, or of clearing a damage marker. */
void handle_admin_done(const struct store_done *done);
/* Implements shard_map_propagated(). */
void handle_map_propagated(struct server *server, uint64_t epoch);
/* Sets all of the shard's statistics; `stats` has STAT_COUNT entries. */
void handle_status_stats(const struct server *server, uint64_t *stats);

#endif
