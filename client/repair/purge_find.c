/* repair_clean.c: owns the sweep that finds the partitions whose old deletes could go: how far each
 * replica has dropped them, and how far it could.
 *
 * Happy path: every shard is asked for all of its partitions, KHO_TOMBSTONES_ASKS at a time, all
 * shards at once; then repair_cleaned(). A cluster has thousands of partitions, and most often few
 * have old deletes: repair_drop.c looks only at those that are found here.
 *
 * A shard that doesn't answer leaves its partitions out: that is no failure of the repair. */
#include "client/repair/purge_find.h"

#include "client/repair/purge.h"

/* What the replicas of a partition told. */
struct clean_told {
    uint64_t floor_low, floor_high;
    uint64_t clean;
    uint32_t count;
};

/* One shard's sweep. */
struct clean_part {
    struct repair *repair;
    struct request request;
    bool asked;
    uint32_t node, shard;
    uint32_t next; /* partition */
    uint32_t partitions[KHO_TOMBSTONES_ASKS];
    uint32_t answered;
    uint8_t body[KHO_TOMBSTONES_ASKS * WIRE_TOMBSTONES_ASK];
};

struct repair_clean {
    struct clean_told *told; /* by partition */
    struct clean_part *parts;
    uint32_t part_count;
    uint32_t waiting;
};

void repair_clean_stop(struct client *client, struct repair *repair)
{
    struct repair_clean *clean = repair->clean;
    if (clean == NULL)
        return;
    for (uint32_t i = 0; i < clean->part_count; i++)
        if (clean->parts[i].asked)
            request_drop(client, &clean->parts[i].request);
    client_release(client, clean->parts);
    client_release(client, clean->told);
    client_release(client, clean);
    repair->clean = NULL;
}

bool repair_clean_found(const struct client *client, const struct repair *repair,
                        uint32_t partition)
{
    const struct clean_told *told = &repair->clean->told[partition];
    return told->count == client->map.width &&
           (told->clean > told->floor_high || told->floor_low < told->floor_high);
}

static void clean_frame(struct client *client, struct request *request,
                        const struct wire_head *head, const uint8_t *body, size_t len,
                        struct kho_now now)
{
    struct clean_part *part = request->owner;
    (void)client;
    (void)now;
    for (uint32_t i = 0; i < head->count && len >= WIRE_TOMBSTONES_ANSWER; i++) {
        struct wire_tombstones_answer answer;
        if (part->answered == request->count)
            return;
        wire_tombstones_answer_decode(body, &answer);
        struct clean_told *told = &part->repair->clean->told[part->partitions[part->answered++]];
        told->floor_low = told->count == 0 ? answer.floor : kho_min(told->floor_low, answer.floor);
        told->floor_high = kho_max(told->floor_high, answer.floor);
        told->clean = told->count == 0 ? answer.clean : kho_min(told->clean, answer.clean);
        told->count++;
        body += WIRE_TOMBSTONES_ANSWER;
        len -= WIRE_TOMBSTONES_ANSWER;
    }
}

static void clean_ended(struct client *client, struct request *request, int status,
                        struct kho_now now);

/* Asks for the shard's next partitions, if there are any. */
static void clean_ask(struct client *client, struct clean_part *part, struct kho_now now)
{
    struct repair *repair = part->repair;
    uint16_t count = 0;
    for (; part->next < repair->partitions && count < KHO_TOMBSTONES_ASKS; part->next++) {
        if (route_shard(client, part->node, part->next) != part->shard ||
            !map_is_replica(&client->map, part->next, client->map.width, part->node))
            continue;
        struct wire_tombstones_ask ask = {.collection = KHO_ALL, .partition = part->next};
        wire_tombstones_ask_encode(&ask, part->body + (size_t)count * WIRE_TOMBSTONES_ASK);
        part->partitions[count++] = part->next;
    }
    if (count == 0)
        return;
    part->answered = 0;
    part->request = (struct request){
        .type = WIRE_TOMBSTONES,
        .count = count,
        .body = part->body,
        .body_len = (uint32_t)count * WIRE_TOMBSTONES_ASK,
        .deadline_ns = now.mono_ns + REPAIR_ASK_NS,
        .frame = clean_frame,
        .end = clean_ended,
        .owner = part,
    };
    part->asked = request_send(client, &part->request, part->node, part->shard, now) == 0;
    repair->clean->waiting += part->asked;
}

static void clean_ended(struct client *client, struct request *request, int status,
                        struct kho_now now)
{
    struct clean_part *part = request->owner;
    struct repair *repair = part->repair;
    part->asked = false;
    repair->clean->waiting--;
    if (repair_failed(client, repair, status, now))
        return;
    if (status == 0)
        clean_ask(client, part, now);
    if (repair->clean->waiting == 0)
        repair_cleaned(client, repair, now);
}

void repair_clean(struct client *client, struct repair *repair, struct kho_now now)
{
    uint32_t parts = 0;
    struct map_node node;
    for (uint32_t i = 0; i < repair->node_count; i++) {
        map_node(&client->map, i, &node);
        parts += repair->unreached[i] == 0 ? node.shards : 0;
    }
    struct repair_clean *clean = client_allocate_zeroed(client, sizeof *clean);
    repair->clean = clean;
    if (clean != NULL) {
        clean->told = client_allocate_zeroed(client, repair->partitions * sizeof *clean->told);
        clean->parts = client_allocate_zeroed(client, (parts + 1u) * sizeof *clean->parts);
    }
    if (clean == NULL || clean->told == NULL || clean->parts == NULL) {
        repair_end(client, repair, -ENOMEM);
        return;
    }
    clean->part_count = parts;
    uint32_t at = 0;
    for (uint32_t i = 0; i < repair->node_count; i++) {
        map_node(&client->map, i, &node);
        for (uint32_t shard = 0; repair->unreached[i] == 0 && shard < node.shards; shard++) {
            struct clean_part *part = &clean->parts[at++];
            part->repair = repair;
            part->node = i;
            part->shard = shard;
            clean_ask(client, part, now);
        }
    }
    if (clean->waiting == 0)
        repair_cleaned(client, repair, now);
}
