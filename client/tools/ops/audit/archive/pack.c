/* pack.c: builds and reads packs (pack.h). It does no I/O, and trusts no offset in a file. */
#include "client/tools/ops/audit/archive/pack.h"

#include <zstd.h>

#include "client/tools/ops/base/memory.h"

#define PACK_MAGIC 0x184D2A5Bu

enum { PACK_HEADER = 8, PACK_ROW = 8 };
enum { LEVEL = 1 }; /* what remains is mostly hashes, so level 3 saves only 1 % more */

static size_t row_offset(uint32_t part)
{
    return PACK_HEADER + (size_t)part * PACK_ROW;
}

uint8_t *pack_build(const struct crypto_bytes *parts, uint32_t count, size_t *ret_len)
{
    size_t len = row_offset(count), capacity = len, contents_len = 0;
    for (uint32_t i = 0; i < count; i++)
        capacity += ZSTD_compressBound(parts[i].len);
    uint8_t *file = abort_if_null(malloc(capacity));

    ZSTD_CCtx *context = abort_if_null(ZSTD_createCCtx());
    ZSTD_CCtx_setParameter(context, ZSTD_c_compressionLevel, LEVEL);
    ZSTD_CCtx_setParameter(context, ZSTD_c_checksumFlag, 1);

    kho_store32(file, PACK_MAGIC);
    kho_store32(file + 4, count * PACK_ROW);
    for (uint32_t i = 0; i < count; i++) {
        size_t size =
            ZSTD_compress2(context, file + len, capacity - len, parts[i].data, parts[i].len);
        if (ZSTD_isError(size))
            abort_if_null(NULL); /* the output has room, so memory has run out */
        len += size;
        contents_len += parts[i].len;
        kho_store32(file + row_offset(i), (uint32_t)len);
        kho_store32(file + row_offset(i) + 4, (uint32_t)contents_len);
    }

    ZSTD_freeCCtx(context);
    *ret_len = len;
    return file;
}

uint32_t pack_count(struct crypto_bytes file)
{
    if (file.len < PACK_HEADER || kho_load32(file.data) != PACK_MAGIC)
        return 0;
    uint32_t table_len = kho_load32(file.data + 4);
    return table_len % PACK_ROW == 0 && table_len <= file.len - PACK_HEADER ? table_len / PACK_ROW
                                                                            : 0;
}

size_t pack_offset(struct crypto_bytes file, uint32_t part)
{
    return part > 0 && part <= pack_count(file) ? kho_load32(file.data + row_offset(part - 1) + 4)
                                                : 0;
}

uint8_t *pack_read(struct crypto_bytes file, uint32_t part, struct crypto_bytes *ret_part)
{
    uint32_t count = pack_count(file);
    *ret_part = (struct crypto_bytes){NULL, 0};
    if (part >= count)
        return NULL;

    /* A row has only the ends of its frame and its contents, so both begin where the previous part
     * ends. The last frame must end the file, so that appended bytes count as damage. */
    size_t frame = part > 0 ? kho_load32(file.data + row_offset(part - 1)) : row_offset(count);
    size_t frame_end = kho_load32(file.data + row_offset(part));
    size_t start = pack_offset(file, part), end = pack_offset(file, part + 1);
    if (frame >= frame_end || frame_end > file.len || (part + 1 == count && frame_end < file.len) ||
        start > end || end > VOLUME_MAX)
        return NULL;

    /* The extra byte avoids malloc(0), which may return NULL. */
    uint8_t *bytes = abort_if_null(malloc(end - start + 1));
    if (ZSTD_decompress(bytes, end - start, file.data + frame, frame_end - frame) != end - start) {
        free(bytes);
        return NULL;
    }
    *ret_part = (struct crypto_bytes){bytes, end - start};
    return bytes;
}
