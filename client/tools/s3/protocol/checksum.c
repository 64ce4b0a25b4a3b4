/* checksum.c: see checksum.h. OpenSSL computes the digests, and ISA-L computes the CRCs. ISA-L has
 * CRC64NVME only since version 2.31, which Debian 12 lacks, so there is a slower fallback here. */
#include "client/tools/s3/protocol/checksum.h"

#include <dlfcn.h>
#include <pthread.h>
#include <strings.h>

#include <isa-l/crc.h>
#include <openssl/evp.h>

#include <internal/base/base.h>

#include "client/tools/ops/base/memory.h"

const struct s3_algorithm_info s3_algorithms[S3_MD5 + 1] = {
    [S3_CRC32] = {"CRC32", "x-amz-checksum-crc32", "ChecksumCRC32", 4},
    [S3_CRC32C] = {"CRC32C", "x-amz-checksum-crc32c", "ChecksumCRC32C", 4},
    [S3_CRC64NVME] = {"CRC64NVME", "x-amz-checksum-crc64nvme", "ChecksumCRC64NVME", 8},
    [S3_SHA1] = {"SHA1", "x-amz-checksum-sha1", "ChecksumSHA1", 20},
    [S3_SHA256] = {"SHA256", "x-amz-checksum-sha256", "ChecksumSHA256", 32},
    [S3_MD5] = {"MD5", NULL, NULL, 16},
};

/* The polynomials of the CRCs in reflected form: the highest bit is the coefficient of x^0. */
static const uint64_t polynomials[] = {
    [S3_CRC32] = 0xEDB88320, [S3_CRC32C] = 0x82F63B78, [S3_CRC64NVME] = 0x9A6C9329AC4BC9B5};

static pthread_once_t tables_once = PTHREAD_ONCE_INIT;
static uint64_t crc64_table[8][256]; /* [n][b] is the remainder of the byte b and n zero bytes */
static EVP_MD *digests[S3_MD5 + 1];  /* fetched once, because each fetch takes a global lock */

/* ISA-L's function, or crc64_by_table(). */
static uint64_t (*crc64_update)(uint64_t crc, const uint8_t *bytes, uint64_t len);

static uint64_t times_x(uint64_t remainder, enum s3_algorithm algorithm)
{
    return remainder >> 1 ^ ((remainder & 1) != 0 ? polynomials[algorithm] : 0);
}

static uint64_t crc64_by_table(uint64_t crc, const uint8_t *bytes, uint64_t len)
{
    crc = ~crc;
    for (; len >= 8; bytes += 8, len -= 8) {
        uint64_t word = crc ^ kho_load64(bytes);
        crc = 0;
#pragma GCC unroll 8
        for (unsigned i = 0; i < 8; i++)
            crc ^= crc64_table[7 - i][word >> 8 * i & 0xFF];
    }
    for (; len > 0; bytes++, len--)
        crc = crc >> 8 ^ crc64_table[0][(crc ^ *bytes) & 0xFF];
    return ~crc;
}

static void tables_init(void)
{
    /* It is looked up at run time, because the same packages run on old and new systems. */
    *(void **)&crc64_update = dlsym(RTLD_DEFAULT, "crc64_rocksoft_refl");
    if (crc64_update == NULL)
        crc64_update = crc64_by_table;

    for (unsigned byte = 0; byte < 256; byte++) {
        uint64_t remainder = byte;
        for (unsigned bit = 0; bit < 64; bit++) {
            remainder = times_x(remainder, S3_CRC64NVME);
            crc64_table[bit / 8][byte] = remainder;
        }
    }
    for (enum s3_algorithm algorithm = S3_SHA1; algorithm <= S3_MD5; algorithm++)
        digests[algorithm] = abort_if_null(EVP_MD_fetch(NULL, s3_algorithms[algorithm].name, NULL));
}

static uint64_t crc_load(const struct s3_checksum *checksum)
{
    uint64_t crc = 0;
    for (size_t i = 0; i < s3_algorithms[checksum->algorithm].size; i++)
        crc = crc << 8 | checksum->bytes[i];
    return crc;
}

static void crc_store(struct s3_checksum *checksum, uint64_t crc)
{
    for (size_t i = s3_algorithms[checksum->algorithm].size; i-- > 0; crc >>= 8)
        checksum->bytes[i] = (uint8_t)crc;
}

/* Returns the product of two remainders modulo the CRC's polynomial. `one` is the remainder x^0. */
static uint64_t crc_multiply(uint64_t a, uint64_t b, uint64_t one, enum s3_algorithm algorithm)
{
    uint64_t product = 0;
    for (uint64_t term = one; term != 0; term >>= 1, b = times_x(b, algorithm))
        product ^= (a & term) != 0 ? b : 0;
    return product;
}

/* Each appended byte multiplies the earlier CRC by x^8. The power is computed by squaring. */
void s3_checksum_append(struct s3_checksum *whole, const struct s3_checksum *part, uint64_t len)
{
    enum s3_algorithm algorithm = whole->algorithm;
    KHO_ASSERT(algorithm == part->algorithm && algorithm >= S3_CRC32 && algorithm <= S3_CRC64NVME);
    uint64_t one = UINT64_C(1) << (8 * s3_algorithms[algorithm].size - 1), crc = crc_load(whole);
    for (uint64_t power = one >> 8; len > 0; len >>= 1) {
        if ((len & 1) != 0)
            crc = crc_multiply(crc, power, one, algorithm);
        power = crc_multiply(power, power, one, algorithm);
    }
    crc_store(whole, crc ^ crc_load(part));
}

enum s3_algorithm s3_algorithm_find(const char *name)
{
    for (enum s3_algorithm algorithm = S3_CRC32; algorithm <= S3_SHA256; algorithm++)
        if (strcasecmp(name, s3_algorithms[algorithm].name) == 0)
            return algorithm;
    return S3_NO_CHECKSUM;
}

const char *s3_checksum_format(const struct s3_checksum *checksum,
                               char ret_text[S3_CHECKSUM_TEXT_SIZE])
{
    EVP_EncodeBlock((uint8_t *)ret_text, checksum->bytes,
                    (int)s3_algorithms[checksum->algorithm].size);
    return ret_text;
}

/* OpenSSL's decoder accepts misplaced padding, so the result must encode to the same text. */
bool s3_checksum_parse(enum s3_algorithm algorithm, const char *text, struct s3_checksum *ret)
{
    struct s3_checksum checksum = {.algorithm = algorithm};
    uint8_t bytes[S3_CHECKSUM_TEXT_SIZE] = {0};
    char again[S3_CHECKSUM_TEXT_SIZE];
    size_t len = strlen(text);
    if (len >= sizeof again || EVP_DecodeBlock(bytes, (const uint8_t *)text, (int)len) < 0)
        return false;
    memcpy(checksum.bytes, bytes, s3_algorithms[algorithm].size);
    if (strcmp(s3_checksum_format(&checksum, again), text) != 0)
        return false;
    *ret = checksum;
    return true;
}

bool s3_checksum_equal(const struct s3_checksum *a, const struct s3_checksum *b)
{
    return a->algorithm == b->algorithm && memcmp(a->bytes, b->bytes, sizeof a->bytes) == 0;
}

void s3_hasher_init(struct s3_hasher *hasher, enum s3_algorithm algorithm)
{
    pthread_once(&tables_once, tables_init);
    *hasher = (struct s3_hasher){.algorithm = algorithm};
    if (digests[algorithm] != NULL) {
        hasher->context = abort_if_null(EVP_MD_CTX_new());
        KHO_ASSERT(EVP_DigestInit_ex(hasher->context, digests[algorithm], NULL) == 1);
    }
}

void s3_hasher_update(struct s3_hasher *hasher, const void *bytes, size_t len)
{
    uint32_t crc = (uint32_t)hasher->crc;
    KHO_ASSERT(len <= INT32_MAX);
    if (hasher->context != NULL)
        KHO_ASSERT(EVP_DigestUpdate(hasher->context, bytes, len) == 1);
    else if (hasher->algorithm == S3_CRC32)
        hasher->crc = crc32_gzip_refl(crc, bytes, len);
    else if (hasher->algorithm == S3_CRC32C)
        hasher->crc = ~crc32_iscsi((uint8_t *)bytes, (int)len, ~crc);
    else if (hasher->algorithm == S3_CRC64NVME)
        hasher->crc = crc64_update(hasher->crc, bytes, len);
}

struct s3_checksum s3_hasher_fini(struct s3_hasher *hasher)
{
    struct s3_checksum checksum = {.algorithm = hasher->algorithm};
    if (hasher->context != NULL)
        KHO_ASSERT(EVP_DigestFinal_ex(hasher->context, checksum.bytes, NULL) == 1);
    else
        crc_store(&checksum, hasher->crc);
    EVP_MD_CTX_free(hasher->context);
    *hasher = (struct s3_hasher){.algorithm = S3_NO_CHECKSUM};
    return checksum;
}
