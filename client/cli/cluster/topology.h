/* members.h: what the client's map says of the nodes together: where they are, and whether their
 * zones are enough. */
#ifndef KHO_CLI_MEMBERS_H
#define KHO_CLI_MEMBERS_H

#include <stdbool.h>

#include <kho/admin.h>

/* "HOST:PORT,…" of all nodes of the map, for the caller to free. */
char *members_addresses(struct kho *client);
bool members_have(struct kho *client, const char *name);
/* Copies the map's entry of the node with this name. Returns false if there is none. */
bool members_find(struct kho *client, const char *name, struct kho_map_node *ret_node);
/* Returns the number of nodes in the map. */
unsigned members_count(struct kho *client);
/* Is one of `wanted` among `before` and not among `after`? All are lists as above. */
bool members_lost(const char *wanted, const char *before, const char *after);
/* Prints a warning for each address in the map that cannot work from other machines. */
void members_warn_addresses(struct kho *client);
/* Prints a warning for each host name in the list `entered` that resolves only to loopback, unless
 * the whole list `all` is on loopback. It blocks while it resolves names. */
void members_warn_loopback_names(const char *entered, const char *all);
/* In how many zones the nodes stand that take records. */
unsigned members_zones(struct kho *client);
/* How many partitions have two replicas in one zone once the round under way has ended. */
unsigned members_sharing_zone(struct kho *client);

#endif
