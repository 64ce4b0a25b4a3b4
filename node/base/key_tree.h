/* key_tree.h: a sorted set of byte strings, in the order of key_bytes_compare().
 *
 * It is a treap: a search tree in which no node has a higher priority than its parent. With random
 * priorities, each operation takes logarithmic time, whichever keys a client chooses. The caller
 * allocates and frees the nodes. */
#ifndef KHO_NODE_BASE_KEY_TREE_H
#define KHO_NODE_BASE_KEY_TREE_H

#include <internal/proto/key_range.h>

enum key_side { KEY_LOW, KEY_HIGH };

struct key_node {
    struct key_node *children[2]; /* by enum key_side */
    uint64_t fingerprint_high;    /* of the key's index entry, as is `fingerprint_low` */
    uint32_t priority;
    uint16_t len;
    uint8_t fingerprint_low;
    uint8_t bytes[];
};

/* A zeroed tree is empty. */
struct key_tree {
    struct key_node *root;
    uint32_t count;
};

/* Adds a node with a random priority, whose key the tree must lack. */
void key_tree_insert(struct key_tree *tree, struct key_node *node);
/* Returns the node with this key, or NULL. */
struct key_node *key_tree_find(const struct key_tree *tree, const uint8_t *key, size_t len);
/* Removes a node that the tree has. */
void key_tree_remove(struct key_tree *tree, const struct key_node *node);
/* Returns the lowest or the highest node, or NULL if the tree is empty. */
struct key_node *key_tree_edge(const struct key_tree *tree, enum key_side side);
/* Returns the node that is nearest to a bound on one side of it, or NULL. A key that equals the
 * bound is on its high side. */
struct key_node *key_tree_nearest(const struct key_tree *tree, const uint8_t *bound, size_t len,
                                  enum key_side side);

#endif
