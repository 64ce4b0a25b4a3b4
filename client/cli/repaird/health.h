/* health.h: which nodes answer, as one daemon sees it, and since when they don't. Pure: what the
 * nodes say, and the time, are brought by watch.c. */
#ifndef KHO_CLI_HEALTH_H
#define KHO_CLI_HEALTH_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <kho/admin.h>

struct health_node {
    char name[33];
    uint8_t incarnation[16];
    int status;        /* 0, or why it can't be asked */
    uint64_t since_ms; /* when that began */
    /* Away: since when, without a pause, this daemon has seen that while it reached most nodes. */
    uint64_t lost_ms;
    char zone[33];
    uint64_t episodes;
    /* One bit per entry of node_conditions. A condition starts when two checks in a row find it, so
     * that a normal map change is not reported. It stays while the node is unreachable. */
    uint32_t seen;           /* at the last check */
    uint32_t conditions;     /* that have started and not ended */
    uint32_t started, ended; /* at the last check */
    bool changed;            /* its status did, at the last look */
    uint64_t before_ms;      /* then: how long it had been as it was */
    /* Of the loss that goes on: how the last attempt to give it up ended, and when; 0: never. */
    int given_up;
    uint64_t tried_ms;
};

/* Zeroed at first. */
struct health {
    struct health_node *nodes;
    size_t count;
    uint64_t looked_ms; /* 0: never */
    bool most;          /* of the nodes answered then */
};

/* Between looks that are further apart a node may have been there. */
#define HEALTH_GAP_MS 30000u

/* A node that doesn't answer at all; others say why they are no use. */
bool health_is_away(int status);
/* Takes what kho_status told. True: something is different, so that a repair may find more to do
 * than the last one did. */
bool health_look(struct health *health, const struct kho_node_status *nodes, size_t count,
                 uint64_t now_ms);
/* A node to be given up: it has been lost for so long; of several the one whose last attempt was
 * the longest ago, or that was lost first. Nobody while fewer than most nodes answer, since then it
 * may be us who are cut off; and not where a zone of several nodes is gone altogether: that is a
 * matter of its power or network, and too much to move. */
const struct health_node *health_lost(const struct health *health, uint64_t after_ms);
/* So it went: others that are lost have their turn before it; all anew where it is gone. */
void health_tried(struct health *health, const char *name, int status, uint64_t now_ms);
void health_fini(struct health *health);

#endif
