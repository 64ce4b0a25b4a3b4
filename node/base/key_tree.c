/* key_tree.c: see key_tree.h. No function recurses or allocates, so nothing here can fail. */
#include "node/base/key_tree.h"

/* Returns the side of a bound on which the node lies. */
static enum key_side side_of(const struct key_node *node, const uint8_t *bound, size_t len)
{
    return key_bytes_compare(node->bytes, node->len, bound, len) >= 0 ? KEY_HIGH : KEY_LOW;
}

static enum key_side opposite(enum key_side side)
{
    return side == KEY_LOW ? KEY_HIGH : KEY_LOW;
}

void key_tree_insert(struct key_tree *tree, struct key_node *node)
{
    struct key_node **link = &tree->root;
    while (*link != NULL && (*link)->priority >= node->priority)
        link = &(*link)->children[side_of(node, (*link)->bytes, (*link)->len)];

    /* The node takes the place of a subtree, which is divided between its two sides. */
    struct key_node **ends[2] = {&node->children[KEY_LOW], &node->children[KEY_HIGH]};
    for (struct key_node *rest = *link; rest != NULL;) {
        enum key_side side = side_of(rest, node->bytes, node->len);
        *ends[side] = rest;
        ends[side] = &rest->children[opposite(side)];
        rest = *ends[side];
    }
    *ends[KEY_LOW] = *ends[KEY_HIGH] = NULL;
    *link = node;
    tree->count++;
}

struct key_node *key_tree_find(const struct key_tree *tree, const uint8_t *key, size_t len)
{
    struct key_node *node = key_tree_nearest(tree, key, len, KEY_HIGH);
    return node != NULL && kho_bytes_equal(node->bytes, node->len, key, len) ? node : NULL;
}

void key_tree_remove(struct key_tree *tree, const struct key_node *node)
{
    struct key_node **link = &tree->root;
    while (*link != node) {
        KHO_ASSERT(*link != NULL);
        link = &(*link)->children[side_of(node, (*link)->bytes, (*link)->len)];
    }

    /* Its two subtrees are merged along their facing edges. */
    struct key_node *rests[2] = {node->children[KEY_LOW], node->children[KEY_HIGH]};
    while (rests[KEY_LOW] != NULL && rests[KEY_HIGH] != NULL) {
        enum key_side side =
            rests[KEY_LOW]->priority >= rests[KEY_HIGH]->priority ? KEY_LOW : KEY_HIGH;
        *link = rests[side];
        link = &rests[side]->children[opposite(side)];
        rests[side] = *link;
    }
    *link = rests[KEY_LOW] != NULL ? rests[KEY_LOW] : rests[KEY_HIGH];
    tree->count--;
}

struct key_node *key_tree_edge(const struct key_tree *tree, enum key_side side)
{
    struct key_node *node = tree->root;
    while (node != NULL && node->children[side] != NULL)
        node = node->children[side];
    return node;
}

struct key_node *key_tree_nearest(const struct key_tree *tree, const uint8_t *bound, size_t len,
                                  enum key_side side)
{
    struct key_node *nearest = NULL;
    for (struct key_node *node = tree->root; node != NULL;) {
        enum key_side own = side_of(node, bound, len);
        nearest = own == side ? node : nearest;
        node = node->children[opposite(own)];
    }
    return nearest;
}
