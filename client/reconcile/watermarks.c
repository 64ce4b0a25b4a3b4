/* floors.c: owns one PROBE a replica, of a tag that needn't exist: its answer tells the partition's
 * floor and drop number beside the key's state. */
#include "client/reconcile/watermarks.h"

void floors_stop(struct client *client, struct floors *floors)
{
    for (uint32_t k = 0; k < floors->replicas; k++) {
        if (floors->columns[k].asked)
            request_drop(client, &floors->columns[k].request);
        floors->columns[k].asked = false;
    }
}

static void floors_frame(struct client *client, struct request *request,
                         const struct wire_head *head, const uint8_t *body, size_t len,
                         struct kho_now now)
{
    struct floors_column *column = request->owner;
    struct wire_probe_answer answer;
    (void)client;
    (void)now;
    if (head->count != 1 || len != WIRE_PROBE_ANSWER)
        return; /* it has told nothing */
    wire_probe_answer_decode(body, &answer);
    column->floor = answer.floor;
    column->drops = answer.drops;
    column->floors->told |= column_bit((uint32_t)(column - column->floors->columns));
}

static void floors_ended(struct client *client, struct request *request, int status,
                         struct kho_now now)
{
    struct floors_column *column = request->owner;
    struct floors *floors = column->floors;
    bool waiting = false;
    column->asked = false;
    for (uint32_t k = 0; k < floors->replicas; k++)
        waiting |= floors->columns[k].asked;
    if (status == KHO_EEPOCHOLD) {
        floors_stop(client, floors);
        floors->end(client, floors, status, now);
    } else if (!waiting) {
        floors->end(client, floors, 0, now);
    }
}

int floors_start(struct client *client, struct floors *floors, struct kho_now now)
{
    KHO_ASSERT(floors->ask != 0);
    const struct wire_probe_ask ask = {.collection = floors->collection,
                                       .partition = floors->partition};
    floors->told = 0;
    for (uint32_t k = 0; k < floors->replicas; k++) {
        struct floors_column *column = &floors->columns[k];
        column->floor = column->drops = 0;
        if ((floors->ask & column_bit(k)) == 0)
            continue;
        wire_probe_ask_encode(&ask, column->body);
        column->floors = floors;
        column->request = (struct request){
            .type = WIRE_PROBE,
            .count = 1,
            .body = column->body,
            .body_len = WIRE_PROBE_ASK,
            .deadline_ns = floors->deadline_ns,
            .frame = floors_frame,
            .end = floors_ended,
            .owner = column,
        };
        uint32_t shard = route_shard(client, floors->nodes[k], floors->partition);
        if (request_send(client, &column->request, floors->nodes[k], shard, now) != 0) {
            floors_stop(client, floors);
            return -ENOMEM;
        }
        column->asked = true;
    }
    return 0;
}
