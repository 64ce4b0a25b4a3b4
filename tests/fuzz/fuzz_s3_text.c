/* fuzz_s3_text.c: checks that any metadata is sent as ASCII, and that text survives the round trip.
 *
 * Input: the value of a header. */
#include "tests/fuzz/lib/fuzz.h"

#include <internal/base/utf8.h>

#include "client/tools/s3/protocol/header_text.h"

static bool is_ascii(const char *text)
{
    while (*text != '\0' && (uint8_t)*text < 0x80)
        text++;
    return *text == '\0';
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    struct s3_request request = {0};
    const char *text = len > 0 ? s3_copy(&request, bytes, len) : "";
    const char *encoded = header_words_encode(&request, text);
    const char *decoded = header_words_decode(&request, text);
    KHO_ASSERT(is_ascii(encoded) && is_ascii(header_parameters_encode(&request, text)));
    if (!is_ascii(text) && utf8_is_text(bytes, bytes + len))
        KHO_ASSERT(strcmp(header_words_decode(&request, encoded), text) == 0);
    if (decoded != text) {
        const char *again = header_words_encode(&request, decoded);
        KHO_ASSERT(strpbrk(decoded, "\r\n") == NULL);
        KHO_ASSERT(strcmp(header_words_decode(&request, again), decoded) == 0);
    }
    s3_request_fini(&request);
    return 0;
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    static const char *const seeds[] = {
        "Ủy ban nhân dân phường Bến Nghé, Thành phố Hồ Chí Minh",
        "a =?UTF-8?B?SHXhur8=?= =?utf-8?q?_Hu=E1=BA=BF?= b",
        "attachment; filename=\"hồ \\\"sơ\\\";.pdf\"; a*=b",
        ";=\x80;=\x80",
        "=?UTF-8?B?= =?UTF-8?Q?=?=",
    };
    if (n >= KHO_COUNT_OF(seeds) || strlen(seeds[n]) > max)
        return 0;
    memcpy(to, seeds[n], strlen(seeds[n]));
    return strlen(seeds[n]);
}
