/* codecs.h: the zstd contexts of the targets that pack and unpack blocks. They are never freed. */
#ifndef KHO_TESTS_FUZZ_LIB_CODECS_H
#define KHO_TESTS_FUZZ_LIB_CODECS_H

#include "node/base/env.h"
#include "node/store/format/block_zstd.h"

struct fuzz_zstd {
    struct shard_env env;
    struct zstd_encoder *encoder;
    struct zstd_decoder *decoder;
};

static inline const struct fuzz_zstd *fuzz_zstd(void)
{
    static struct fuzz_zstd zstd;
    if (zstd.encoder == NULL) {
        env_init(&zstd.env, UINT64_MAX, 1);
        zstd.encoder = zstd_encoder_create(&zstd.env);
        zstd.decoder = zstd_decoder_create(&zstd.env);
        KHO_ASSERT(zstd.encoder != NULL && zstd.decoder != NULL);
    }
    return &zstd;
}

#endif
