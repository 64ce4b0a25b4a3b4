/* partitions.c: puts or gets one record in every partition, and reports where that fails. Tests
 * compare the result with what kho says about its own health.
 *
 *    system_partitions HOST:PORT[,HOST:PORT…] MAP_FILE COLLECTION put|get PREFIX
 *
 * MAP_FILE is a saved map that contains the collection. The keys start with PREFIX, and are the
 * same in every run. A put divides standard input evenly among the values. The program prints a
 * JSON array of the partitions whose operation failed; a record that is not found is a failure. */
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include <internal/proto/key.h>
#include <internal/proto/map.h>
#include <kho/blocking.h>

enum { FLUSH_MS = 1000, KEY_MAX = 64 };

static struct kho_item items[KHO_PARTITIONS_MAX];

static void require(int status, const char *what)
{
    if (status >= 0)
        return;
    fprintf(stderr, "cannot %s: %s\n", what, kho_strerror(status));
    exit(1);
}

static void choose_keys(const struct map *map, uint32_t collection, const char *prefix)
{
    static char keys[KHO_PARTITIONS_MAX][KEY_MAX];
    for (uint32_t number = 0, found = 0; found < map->partitions; number++) {
        char key[KEY_MAX];
        size_t len = (size_t)snprintf(key, sizeof key, "%.32s-%u", prefix, number);
        uint32_t partition =
            key_partition(collection, key, len, map->seed, KHO_NO_SEPARATOR, map->partitions,
                          key_hash(collection, key, len, map->seed));
        if (items[partition].key != NULL)
            continue;
        items[partition] =
            (struct kho_item){.key = memcpy(keys[partition], key, len), .key_len = len};
        found++;
    }
}

static void read_values(uint32_t count)
{
    static char input[4 << 20];
    size_t len = fread(input, 1, sizeof input, stdin) / count;
    for (uint32_t i = 0; i < count; i++) {
        items[i].value = input + i * len;
        items[i].value_len = len;
    }
}

int main(int argc, char **argv)
{
    static uint8_t bytes[KHO_MAP_SIZE_MAX];
    FILE *file = argc == 6 ? fopen(argv[2], "rb") : NULL;
    if (file == NULL) {
        fprintf(stderr, "usage: system_partitions SEEDS MAP_FILE COLLECTION put|get PREFIX\n");
        return 2;
    }
    struct map map = {0};
    struct map_collection collection;
    require(map_decode(bytes, fread(bytes, 1, sizeof bytes, file), &map), "decode the map");
    fclose(file);
    int index = map_collection_by_name(&map, argv[3]);
    require(index < 0 ? KHO_ENOCOLLECTION : 0, "find the collection");
    map_collection(&map, (uint32_t)index, &collection);
    choose_keys(&map, collection.id, argv[5]);

    struct kho_options *options = kho_options_create();
    struct kho_blocking *client = NULL;
    struct kho_completion results;
    kho_options_set(options, "cluster", argv[1]);
    kho_options_set(options, "deadline_ms", "30000");
    require(kho_blocking_open(options, &client), "connect");
    kho_options_destroy(options);
    enum kho_operation operation = strcmp(argv[4], "put") == 0 ? KHO_OP_PUT : KHO_OP_GET;
    if (operation == KHO_OP_PUT)
        read_values(map.partitions);
    int status = kho_blocking_batch(client, operation, argv[3], items, map.partitions, 0, &results);
    require(results.count == 0 ? status : 0, argv[4]);
    putchar('[');
    for (size_t i = 0, failed = 0; i < results.count; i++)
        if (results.records[i].status != 0)
            printf("%s%zu", failed++ > 0 ? "," : "", i);
    puts("]");
    fflush(stdout);
    const struct kho_request flush = {.operation = KHO_OP_FLUSH, .deadline_ms = FLUSH_MS};
    /* Closing the client would wait until the deadline for a replica whose disk hangs. */
    (void)kho_blocking_call(client, &flush, NULL);
    _exit(0);
}
