/* rocksdb_load.c: the load generator for RocksDB, which runs in this process with one copy and no
 * network. A write request is a synced write batch of --batch records, which returns when the log
 * is on stable storage. A read request is that many gets. --connections sets the number of threads,
 * and each thread writes its own range of records. RocksDB combines concurrent writes into one log
 * write. */
#include <pthread.h>
#include <rocksdb/c.h>
#include <stdlib.h>

#include "bench/peers/peer.h"
#include "bench/util/clock.h"

enum { CACHE_BYTES = 256 << 20, BLOOM_BITS = 10, VALUE_BYTES_MAX = 512 };
#define THREAD_NUMBERS UINT64_C(1000000000) /* size of each thread's range of record numbers */

struct thread {
    pthread_t id;
    struct peer *own; /* this thread's copy of the options and counters */
    struct peer_request request;
};

static rocksdb_t *db;
static rocksdb_writeoptions_t *write_options;
static rocksdb_readoptions_t *read_options;

static void db_open(const struct peer *peer)
{
    char *error = NULL;
    rocksdb_options_t *options = rocksdb_options_create();
    rocksdb_block_based_table_options_t *table = rocksdb_block_based_options_create();
    rocksdb_cache_t *cache = rocksdb_cache_create_lru(CACHE_BYTES);
    rocksdb_block_based_options_set_block_cache(table, cache);
    rocksdb_block_based_options_set_filter_policy(table,
                                                  rocksdb_filterpolicy_create_bloom(BLOOM_BITS));
    rocksdb_options_set_block_based_table_factory(options, table);
    rocksdb_options_set_create_if_missing(options, 1);
    rocksdb_options_set_compression(options, rocksdb_lz4_compression);
    rocksdb_options_increase_parallelism(options, 2);
    db = rocksdb_open(options, peer->at, &error);
    if (error != NULL)
        peer_die(peer, error);
    rocksdb_cache_destroy(cache);
    rocksdb_block_based_options_destroy(table);
    rocksdb_options_destroy(options);
    write_options = rocksdb_writeoptions_create();
    rocksdb_writeoptions_set_sync(write_options, 1);
    read_options = rocksdb_readoptions_create();
}

static void db_close(void)
{
    rocksdb_close(db);
    rocksdb_writeoptions_destroy(write_options);
    rocksdb_readoptions_destroy(read_options);
}

static void request_write(struct peer *own, const struct peer_request *request)
{
    char key[VALUE_KEY], value[VALUE_BYTES_MAX], *error = NULL;
    rocksdb_writebatch_t *writes = rocksdb_writebatch_create();
    for (uint64_t i = 0; i < own->batch; i++) {
        value_key(request->numbers[i], key);
        size_t len = value_generate(&own->values, request->numbers[i], 0, value);
        rocksdb_writebatch_put(writes, key, VALUE_KEY, value, len);
    }
    rocksdb_write(db, write_options, writes, &error);
    if (error != NULL)
        peer_die(own, error);
    rocksdb_writebatch_destroy(writes);
}

static void request_read(struct peer *own, const struct peer_request *request)
{
    for (uint64_t i = 0; i < own->batch; i++) {
        char key[VALUE_KEY], *error = NULL;
        size_t len = 0;
        value_key(request->numbers[i], key);
        char *value = rocksdb_get(db, read_options, key, VALUE_KEY, &len, &error);
        if (error != NULL)
            peer_die(own, error);
        peer_check(own, request->numbers[i], value, len);
        rocksdb_free(value);
    }
}

static void requests_run(struct thread *t)
{
    uint64_t now_ns = clock_ns();
    while (peer_next_request(t->own, &t->request, now_ns)) {
        if (t->request.writes)
            request_write(t->own, &t->request);
        else
            request_read(t->own, &t->request);
        now_ns = clock_ns();
        peer_complete(t->own, &t->request, now_ns);
    }
}

static void *thread_main(void *arg)
{
    struct thread *t = arg;
    requests_run(t);
    peer_start_phase(t->own, PEER_READBACK);
    requests_run(t);
    return NULL;
}

/* Writes all records for a read benchmark in one batch. */
static void load(struct peer *peer)
{
    struct peer_request request = {.numbers =
                                       peer_alloc(peer, peer->records + 1, sizeof(uint64_t))};
    uint64_t batch = peer->batch;
    peer->batch = peer->records;
    peer_start_phase(peer, PEER_LOAD);
    if (peer_next_request(peer, &request, clock_ns()))
        request_write(peer, &request);
    peer->batch = batch;
    free(request.numbers);
}

static void threads_start(struct peer *peer, struct thread *threads)
{
    for (size_t i = 0; i < peer->conns; i++) {
        struct thread *t = &threads[i];
        t->own = peer_alloc(peer, 1, sizeof *t->own);
        *t->own = *peer;
        t->own->rng = rng_from_seed(i + 1);
        t->own->read_back_max = PEER_READ_BACK / peer->conns + 1;
        if (peer->records == 0)
            t->own->first = t->own->next = i * THREAD_NUMBERS;
        t->request.numbers = peer_alloc(peer, peer->batch, sizeof(uint64_t));
        if (pthread_create(&t->id, NULL, thread_main, t) != 0)
            peer_die(peer, "cannot start a thread");
    }
}

static void threads_end(struct peer *peer, struct thread *threads)
{
    for (size_t i = 0; i < peer->conns; i++) {
        pthread_join(threads[i].id, NULL);
        peer_merge(peer, threads[i].own);
        free(threads[i].own);
        free(threads[i].request.numbers);
    }
}

int main(int argc, char **argv)
{
    static struct peer peer;
    peer_init(&peer, "rocksdb_load", argc, argv);
    if (peer.flight != 1 || peer.values.max > VALUE_BYTES_MAX || peer.server_count > 0)
        peer_die(&peer, "--inflight must be 1, and --servers is not allowed");
    struct thread *threads = peer_alloc(&peer, peer.conns, sizeof *threads);
    db_open(&peer);
    if (peer.records > 0)
        load(&peer);
    peer_start_phase(&peer, PEER_RUN);
    threads_start(&peer, threads);
    threads_end(&peer, threads);
    free(threads);
    db_close();
    return peer_report(&peer);
}
