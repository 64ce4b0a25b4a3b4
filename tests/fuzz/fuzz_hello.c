/* fuzz_hello.c: checks that a HELLO from a client or a node either fails to decode or survives a
 * round trip. The input is also tried with its hash recomputed, so that the code after that check
 * is reached. */
#include "tests/fuzz/lib/fuzz.h"

#include <internal/proto/wire_codec.h>

static void from_client(uint8_t *hello)
{
    struct wire_hello_client client, again;
    uint8_t bytes[KHO_HELLO_CLIENT_SIZE];
    if (wire_hello_client_decode(hello, &client) != 0)
        return;
    KHO_ASSERT(client.protocol == KHO_PROTOCOL);
    wire_hello_client_encode(&client, bytes);
    KHO_ASSERT(wire_hello_client_decode(bytes, &again) == 0);
    KHO_ASSERT(again.shard == client.shard && again.epoch == client.epoch &&
               kho_id_equal(&again.cluster, &client.cluster));
}

static void from_node(uint8_t *hello)
{
    struct wire_hello_node node, again;
    uint8_t bytes[KHO_HELLO_NODE_SIZE];
    if (wire_hello_node_decode(hello, &node) != 0)
        return;
    KHO_ASSERT(node.status != 0 || node.protocol == KHO_PROTOCOL);
    wire_hello_node_encode(&node, bytes);
    KHO_ASSERT(wire_hello_node_decode(bytes, &again) == 0);
    KHO_ASSERT(again.status == node.status && again.durable == node.durable &&
               again.flags == node.flags && kho_id_equal(&again.boot, &node.boot));
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    if (len >= KHO_HELLO_CLIENT_SIZE) {
        uint8_t *hello = fuzz_copy(bytes, KHO_HELLO_CLIENT_SIZE);
        from_client(hello);
        kho_store64(hello + 56, XXH3_64bits(hello, 56));
        from_client(hello);
        free(hello);
    }
    if (len >= KHO_HELLO_NODE_SIZE) {
        uint8_t *hello = fuzz_copy(bytes, KHO_HELLO_NODE_SIZE);
        from_node(hello);
        kho_store64(hello + 120, XXH3_64bits(hello, 120));
        from_node(hello);
        free(hello);
    }
    return 0;
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    struct wire_hello_client client = {.protocol = KHO_PROTOCOL, .shard = 2, .epoch = 3};
    struct wire_hello_node node = {.protocol = KHO_PROTOCOL, .shard_count = 2, .durable = 7};
    if (n > 2 || max < KHO_HELLO_NODE_SIZE)
        return 0;
    if (n == 0) {
        wire_hello_client_encode(&client, to);
        return KHO_HELLO_CLIENT_SIZE;
    }
    node.status = n == 2 ? KHO_ESHARD : 0;
    wire_hello_node_encode(&node, to);
    return KHO_HELLO_NODE_SIZE;
}
