/* receipt_call.c: waits for an erasure's call, and copies its receipt, which the library frees
 * after the callback (receipt_call.h). */
#include "client/tools/ops/erasure/receipt_call.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "client/tools/ops/base/memory.h"

enum { PARTS_MAX = 1 << 15 };

/* Returns the deadline of an erasure call. It has up to six steps, and each gets --deadline. */
static uint32_t call_deadline_ms(const struct connection *connection)
{
    return 6 * connection->deadline_ms;
}

void receipt_call_fini(struct receipt_call *call)
{
    kho_receipt_free(call->receipt);
    free(call->nodes);
    *call = (struct receipt_call){0};
}

static void receipt_cb(struct kho *client, int status, const struct kho_receipt *receipt, void *arg)
{
    struct receipt_call *call = arg;
    if (receipt != NULL) {
        char error[KHO_RECEIPT_ERROR_SIZE];
        size_t size = receipt->node_count * sizeof *receipt->nodes;
        receipt_call_fini(call);
        kho_receipt_read(receipt->bytes, receipt->len, NULL, &call->receipt, error);
        abort_if_null(call->receipt);

        /* Copy the results of libkho's verification. One buffer holds the nodes and the signer. */
        call->nodes = abort_if_null(malloc(size + strlen(receipt->signer) + 1));
        call->receipt->nodes = memcpy(call->nodes, receipt->nodes, size);
        call->receipt->signer = strcpy((char *)call->nodes + size, receipt->signer);
        call->receipt->node_count = receipt->node_count;
        call->receipt->state = receipt->state;
        call->updated = true;
    }
    waited_status_cb(client, status, &call->waited);
}

static int call_wait(struct connection *connection, struct receipt_call *call, int status)
{
    call->updated = false;
    return connection_await(connection, status, &call->waited);
}

int receipt_call_erase(struct connection *connection, const struct kho_erasure *erasure,
                       struct receipt_call *call)
{
    return call_wait(connection, call,
                     kho_erase(connection->client, erasure, call_deadline_ms(connection),
                               receipt_cb, call, NULL));
}

int receipt_call_advance(struct connection *connection, const struct kho_receipt *receipt,
                         unsigned flags, struct receipt_call *call)
{
    return call_wait(connection, call,
                     kho_receipt_advance(connection->client, receipt->bytes, receipt->len, flags,
                                         call_deadline_ms(connection), receipt_cb, call, NULL));
}

int receipt_call_erase_parts(struct connection *connection, struct kho_erasure erasure,
                             receipt_part_cb cb, void *arg)
{
    int result = 0;
    erasure.part = 0;
    erasure.parts = 1;
    while (result == 0) {
        struct receipt_call call = {0};
        int status = receipt_call_erase(connection, &erasure, &call);
        bool split = status == -E2BIG && erasure.parts < PARTS_MAX;
        result = cb(split ? 0 : status, call.receipt, arg);
        receipt_call_fini(&call);

        /* The halves of part p of n are the parts p and p + n of 2n. The first half comes next. */
        if (split) {
            erasure.parts *= 2;
            continue;
        }

        /* A second half completes the part that was split. After a first half, its second half
         * follows. */
        while (erasure.parts > 1 && erasure.part >= erasure.parts / 2) {
            erasure.parts /= 2;
            erasure.part -= erasure.parts;
        }
        if (erasure.parts == 1)
            break;
        erasure.part += erasure.parts / 2;
    }
    return result;
}
