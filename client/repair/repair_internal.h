/* repair_internal.h: the state that the files of a repair share, and the functions of repair.c with
 * which they move the repair from phase to phase. */
#ifndef KHO_CLIENT_REPAIR_INTERNAL_H
#define KHO_CLIENT_REPAIR_INTERNAL_H

#include "client/base/quorum.h"
#include "client/map/map_update.h"
#include "client/reconcile/digests.h"
#include "client/reconcile/reconcile.h"

#define REPAIR_UNITS  64u /* partitions worked on at once, */
#define REPAIR_LARGE  16u /* while records may be large, each of which is held whole, */
#define REPAIR_PACED  4u  /* and with a pace */
#define REPAIR_ASK_NS (30000 * CLIENT_MS_NS)
#define REPAIR_LOOKS  4u /* until what differs is no write on its way */

enum repair_phase {
    REPAIR_WAIT, /* for a map, or a moment */
    REPAIR_PUSH,
    REPAIR_EPISODES,
    REPAIR_SURVEY,
    REPAIR_RAISE,
    REPAIR_WORK,
    REPAIR_FILL,
    REPAIR_CLOSE,
    REPAIR_FINISH,
    REPAIR_NOTE,
    REPAIR_FLOOR,
    REPAIR_DROP,
    REPAIR_ENDED
};

struct repair;

struct repair_episode {
    uint32_t shard;
    struct wire_episode told;
};

/* What is known of a node, by its index in the map. */
struct repair_node {
    struct repair_episode *episodes;
    uint32_t episode_count, episode_capacity;
    uint8_t *open;     /* bit a partition: an episode may be open there */
    uint8_t *proved;   /* bit a partition: it dominates enough others, */
    uint8_t *accepted; /* or, of those, an admin's word stands for it */
    /* EPISODE_CLOSE under way, and where the next begins. */
    struct request request;
    struct repair *repair;
    bool asked;
    uint8_t *body;
    uint32_t close_episode, close_partition;
    uint32_t answered;
    uint64_t best_ns; /* how soon it answers (pace.h) */
};

/* FORGET of one replica, for the page at hand. */
struct repair_forget {
    struct repair_unit *unit;
    struct request request;
    bool asked;
    uint8_t *body;
};

/* One partition under way. */
struct repair_unit {
    struct repair *repair;
    bool active;
    uint32_t partition;
    /* All replicas of the partition; the masks below named so are of these columns. */
    uint16_t nodes[COLUMNS_MAX];
    uint32_t columns;
    columns_t candidates; /* partition's columns: with an episode here */
    columns_t proved;     /* of them, those that dominate enough others so far, */
    columns_t accepted;   /* or some for which an admin's word stands */
    bool moving;          /* its layout changes, */
    bool moved;           /* and the new one has all, as far as was listed, or digests told */
    /* Of the collection under way; the masks are of the merge's columns. */
    uint32_t collection; /* index in the map */
    uint8_t replicas;    /* R of that collection */
    uint8_t write_quorum, read_quorum;
    columns_t listed;  /* whose every page was merged */
    columns_t damaged; /* that had an episode in some page */
    columns_t suspects;
    columns_t lack; /* that lack something still */
    uint32_t lost;
    struct version lost_first, lost_last; /* of the collection */
    uint32_t lost_before;                 /* when the collection began */
    uint64_t records;                     /* of the collection, as far as it was listed */
    bool bulk;                            /* some replica lacks most of it */
    struct floors floors;
    struct merge merge;
    struct mend mend;
    struct mend_entry *entries;
    struct repair_forget forgets[COLUMNS_MAX];
    uint32_t forgets_waiting;
};

struct repair_clean;
struct repair_drop;
struct repair_fill;

struct repair_part { /* EPISODES of one shard */
    struct repair *repair;
    struct request request;
    uint32_t node, shard;
    bool asked;
};

struct repair {
    struct call call;
    enum repair_phase phase;
    bool all;
    char name[KHO_NAME_MAX + 1];
    uint64_t progress_ns;
    uint64_t map_ns; /* without a map by then it ends */
    struct kho_repair_result result;

    /* The pass under way. */
    uint32_t pass;
    uint32_t restarts;
    bool forked;            /* some node holds another map of our epoch */
    bool raised;            /* the epoch, in this pass: the look under way is its second */
    bool interrupted;       /* the last pass didn't come to its end */
    uint64_t copied_before; /* records copied when the pass began */
    uint64_t dropped_before;
    uint64_t closed_before;
    bool accept;             /* losses */
    struct kho_loss *losses; /* of the pass */
    uint32_t loss_count, loss_capacity;
    bool overlap;           /* some episode can't be closed since another overlaps */
    int refusal;            /* the first refusal of a copy or a close */
    int left_out;           /* why a node failed in the middle of the last pass's work */
    int raise_error;        /* why the epoch couldn't be raised */
    int finish_error;       /* why a layout's change couldn't be ended */
    bool finished;          /* it was, in the pass before */
    uint64_t episode_epoch; /* the highest in which an open episode began */
    uint64_t open_partitions;
    uint32_t needs;  /* partitions to be worked on */
    uint64_t layout; /* a hash of both layouts, for which `moved` holds */

    uint32_t node_count, partitions; /* of the map that the arrays were made for */
    struct repair_node *nodes;
    int *unreached;     /* by node: 0, or why it is left out in this pass */
    uint8_t *work;      /* bit a partition */
    uint64_t settle_ns; /* between looks; 0: one is enough */
    uint64_t look_ns;   /* when the next one is due; CLIENT_NEVER: none is */
    uint32_t looks;     /* that this pass has had; `work` is what differed in all of them */
    uint8_t *moved;     /* bit a partition: its new layout has everything (R5) */
    uint32_t *lost;     /* by partition */
    uint8_t *copies;    /* by partition that needs work: how many replicas in reach are whole */
    struct repair_fill *fill; /* NULL: none is planned */
    uint8_t *fills;           /* bit a partition: it waits for that, */
    uint8_t *filled;          /* or it was done */
    uint32_t fillings;
    uint32_t fill_copies;  /* those that wait for it have so many; COLUMNS_MAX: any number */
    uint64_t survey_epoch; /* in which the digests were told */
    struct push push;
    struct survey survey;
    struct change change;
    struct repair_part *parts;
    uint32_t part_count;
    uint32_t waiting; /* requests of EPISODES or CLOSE */
    struct pace pace;
    struct request question; /* to a node, for the pace */
    bool worked;             /* something was under way at the last turn */
    uint64_t question_ns;
    uint32_t busy;          /* how often a node was busy with another map */
    uint32_t question_part; /* which of all shards was asked last, */
    uint32_t question_node; /* and whose it is */
    bool asks;
    struct repair_unit *units;
    uint32_t next_partition;
    uint32_t next_copies; /* those with so many are worked on now */
    bool filling;         /* units are being given work */
    bool small;           /* the last records that were copied were small */
    struct repair_clean *clean;
    struct repair_drop *drop;
    uint64_t drop_epoch; /* in which was noted what may be dropped */
};

static inline bool repair_bit(const uint8_t *bits, uint32_t i)
{
    return (bits[i / 8] >> (i % 8) & 1) != 0;
}
static inline void repair_bit_set(uint8_t *bits, uint32_t i)
{
    bits[i / 8] |= (uint8_t)(1u << (i % 8));
}
static inline void repair_bit_clear(uint8_t *bits, uint32_t i)
{
    bits[i / 8] &= (uint8_t) ~(1u << (i % 8));
}

void repair_move(struct repair *repair, enum repair_phase to);
/* Ends the call. */
void repair_end(struct client *client, struct repair *repair, int status);
/* A newer map, or none that holds: everything under way is dropped and the pass begins anew. */
void repair_restart(struct client *client, struct repair *repair, struct kho_now now);
/* The node is left out for the rest of the pass. */
void repair_unreach(struct repair *repair, uint32_t node, int status);
/* Does this status end or restart the repair? Then that was done. */
bool repair_failed(struct client *client, struct repair *repair, int status, struct kho_now now);
/* Starts a change of the map; `end` is told even where it can't begin. */
void repair_change(struct client *client, struct repair *repair, change_edit_fn edit,
                   change_end_fn end, struct kho_now now);
void repair_looked(struct client *client, struct repair *repair, struct kho_now now);
void repair_worked(struct client *client, struct repair *repair, struct kho_now now);
void repair_closed(struct client *client, struct repair *repair, struct kho_now now);

/* Has the layout's change of this partition still to be copied? */
static inline bool repair_moving(const struct client *client, const struct repair *repair,
                                 uint32_t partition)
{
    return repair->all && client->map.previous_count > 0 &&
           map_previous(&client->map, partition) != NULL && !repair_bit(repair->moved, partition);
}

/* Has the node told its digests, and is it in reach still? */
static inline bool repair_told(const struct repair *repair, uint32_t node)
{
    return repair->unreached[node] == 0 && repair->survey.nodes[node].status == 0;
}

#endif
