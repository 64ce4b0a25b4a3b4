/* block_fetch.h: reads blocks from disk for the reads that missed the cache (reader.h). */
#ifndef KHO_NODE_STORE_READ_BLOCK_FETCH_H
#define KHO_NODE_STORE_READ_BLOCK_FETCH_H

#include "node/store/read/reader.h"

int fetches_init(struct reader *reader);
void fetches_fini(struct reader *reader);
/* reader_areas() stores the READER_AREAS_MAX fetch buffers in `ret_areas` and returns their
 * number. */
enum { READER_AREAS_MAX = READER_FETCHES + READER_WIDE_FETCHES };
uint32_t reader_areas(const struct reader *reader, struct io_area *ret_areas);
/* Starts fetches for the waiting reads, as long as free fetches are available. */
void reader_step_end(struct reader *reader);
void reader_completed(struct reader *reader, struct op *op, struct kho_now now);
void page_release(struct reader *reader, struct page *page);

#endif
