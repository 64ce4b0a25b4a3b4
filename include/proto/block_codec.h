/* compress.h: how records are compressed together, by the node and the client alike. */
#ifndef KHO_COMPRESS_H
#define KHO_COMPRESS_H

#include <base/base.h>
#include <lz4.h>

/* Compresses `raw_len` bytes to one block of LZ4 in `to`. Returns its length; 0: it needs more than
 * `room`.
 *
 * As the first block of a stream, for which LZ4 looks for matches of five bytes; for a short input
 * by itself it looks for four. The block is of the same format and, within a hundredth, of the same
 * length, but has fewer matches: it takes 7 % less to make and 12 % less to unpack (citizens and
 * Debian's package records, in blocks of 16 KiB). */
static inline uint32_t compress_block(const uint8_t *raw, uint32_t raw_len, uint8_t *to,
                                      uint32_t room)
{
    LZ4_stream_t stream;
    LZ4_initStream(&stream, sizeof stream);
    int len = LZ4_compress_fast_continue(&stream, (const char *)raw, (char *)to, (int)raw_len,
                                         (int)room, 1);
    return len > 0 ? (uint32_t)len : 0;
}

#endif
