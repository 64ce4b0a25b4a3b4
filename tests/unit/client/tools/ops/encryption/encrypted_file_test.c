/* encrypted_file_test.c: tests that an encrypted file keeps its contents and hides them, and that
 * its reader refuses every change. */
#include "client/tools/ops/encryption/encrypted_file.h"
#include "tests/lib/unit.h"

#include <errno.h>

enum { CONTENTS_MAX = 3 * ENCRYPTED_CONTENTS + 100 };

static struct keyring g_keyring;
static uint8_t g_contents[CONTENTS_MAX];

struct file {
    uint8_t bytes[CONTENTS_MAX + 1024];
    size_t len, at;
    bool ready; /* every second read returns -EAGAIN */
};
static struct file g_file, g_other;

static void keyring_with(struct keyring *keyring, uint8_t first, uint8_t last)
{
    struct cipher *cipher;
    assert_int_equal(openssl_cipher_create(&cipher), 0);
    keyring->count = 0;
    for (uint8_t i = first; i <= last; i++)
        keyring_add(keyring, cipher, &(struct cipher_key){{i}});
    openssl_cipher_destroy(cipher);
}

static int set_up(void **state)
{
    (void)state;
    keyring_with(&g_keyring, 2, 2);
    for (size_t i = 0; i < sizeof g_contents; i++)
        g_contents[i] = (uint8_t)("a citizen's record "[i % 19] + i / ENCRYPTED_CONTENTS);
    return 0;
}

/* With ENCRYPTED_HEADER_LAST, the first 8 bytes are written last. */
static void write_file(struct file *file, size_t len, enum encrypted_order order, int error)
{
    static const uint8_t placeholder[8];
    struct encrypted_writer *writer;
    FILE *out = tmpfile();
    size_t late = order == ENCRYPTED_HEADER_LAST ? kho_min(len, sizeof placeholder) : 0;
    assert_int_equal(encrypted_writer_create(&g_keyring, out, order, &writer), 0);
    FILE *stream = encrypted_writer_stream(writer);
    assert_int_equal(fwrite(placeholder, 1, late, stream), late);
    assert_int_equal(fwrite(g_contents + late, 1, len - late, stream), len - late);
    assert_int_equal(fseeko(stream, 0, SEEK_SET), order == ENCRYPTED_HEADER_LAST ? 0 : -1);
    assert_int_equal(fwrite(g_contents, 1, late, stream), late);
    assert_int_equal(encrypted_writer_destroy(writer, error), error);
    assert_int_equal(fseeko(out, 0, SEEK_SET), 0);
    file->len = fread(file->bytes, 1, sizeof file->bytes, out);
    fclose(out);
}

static ssize_t read_slowly(void *arg, uint8_t *to, size_t space)
{
    struct file *file = arg;
    file->ready = !file->ready;
    if (!file->ready)
        return -EAGAIN;
    size_t len = kho_min(kho_min(space, 30000), file->len - file->at);
    memcpy(to, file->bytes + file->at, len);
    file->at += len;
    return (ssize_t)len;
}

/* Returns the reader's error, or the length of the contents. It must never return a wrong byte. */
static ssize_t read_file(struct file *file, const struct keyring *keyring)
{
    struct encrypted_reader *reader;
    uint8_t part[20000];
    ssize_t got, total = 0;
    file->at = 0;
    assert_int_equal(encrypted_reader_create(keyring, read_slowly, file, &reader), 0);
    while ((got = encrypted_reader_read(reader, part, sizeof part)) > 0 || got == -EAGAIN) {
        if (got == -EAGAIN)
            continue;
        assert_memory_equal(part, g_contents + total, (size_t)got);
        total += got;
    }
    encrypted_reader_destroy(reader);
    return got < 0 ? got : total;
}

static void contents_of_any_length_return_and_are_hidden(void **state)
{
    static const size_t lengths[] = {
        0,           1, 100, ENCRYPTED_CONTENTS - 1, ENCRYPTED_CONTENTS, ENCRYPTED_CONTENTS + 1,
        CONTENTS_MAX};
    (void)state;
    for (size_t i = 0; i < 2 * KHO_COUNT_OF(lengths); i++) {
        write_file(&g_file, lengths[i / 2], (enum encrypted_order)(i % 2), 0);
        assert_int_equal(read_file(&g_file, &g_keyring), lengths[i / 2]);
        assert_int_equal(encrypted_contents_size(g_file.len), lengths[i / 2]);
        assert_null(memmem(g_file.bytes, g_file.len, "citizen", 7));
    }
}

static void any_key_of_the_keyring_opens_a_file_but_no_other(void **state)
{
    struct keyring keyring;
    (void)state;
    write_file(&g_file, 100, ENCRYPTED_SEQUENTIAL, 0);
    keyring_with(&keyring, 1, 3);
    assert_int_equal(read_file(&g_file, &keyring), 100);
    keyring_with(&keyring, 3, 4);
    assert_int_equal(read_file(&g_file, &keyring), KHO_EWRONGKEY);
}

static void every_changed_byte_and_every_truncation_is_refused(void **state)
{
    (void)state;
    write_file(&g_file, 40, ENCRYPTED_SEQUENTIAL, 0);
    for (size_t i = 0; i < g_file.len; i++) {
        g_file.bytes[i] ^= 1;
        assert_true(read_file(&g_file, &g_keyring) < 0);
        g_file.bytes[i] ^= 1;
    }
    while (g_file.len-- > 0)
        assert_int_equal(read_file(&g_file, &g_keyring), KHO_ECHECKSUM);
}

static void chunks_cannot_be_removed_moved_replaced_or_added(void **state)
{
    uint8_t *first = g_file.bytes + ENCRYPTED_HEADER;
    (void)state;
    write_file(&g_other, CONTENTS_MAX, ENCRYPTED_SEQUENTIAL, 0);
    g_file = g_other;
    g_file.len = ENCRYPTED_HEADER + 2 * ENCRYPTED_CHUNK;
    assert_int_equal(read_file(&g_file, &g_keyring), KHO_ECHECKSUM);

    g_file = g_other;
    g_file.len++;
    assert_int_equal(read_file(&g_file, &g_keyring), KHO_ECHECKSUM);

    g_file = g_other;
    memcpy(first, first + ENCRYPTED_CHUNK, ENCRYPTED_CHUNK);
    memcpy(first + ENCRYPTED_CHUNK, g_other.bytes + ENCRYPTED_HEADER, ENCRYPTED_CHUNK);
    assert_int_equal(read_file(&g_file, &g_keyring), KHO_ECHECKSUM);

    write_file(&g_file, CONTENTS_MAX, ENCRYPTED_SEQUENTIAL, 0);
    memcpy(first, g_other.bytes + ENCRYPTED_HEADER, ENCRYPTED_CHUNK);
    assert_int_equal(read_file(&g_file, &g_keyring), KHO_ECHECKSUM);
}

static void a_file_whose_writer_has_failed_is_refused(void **state)
{
    (void)state;
    write_file(&g_file, CONTENTS_MAX, ENCRYPTED_SEQUENTIAL, -EIO);
    assert_int_equal(read_file(&g_file, &g_keyring), KHO_ECHECKSUM);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(contents_of_any_length_return_and_are_hidden),
        cmocka_unit_test(any_key_of_the_keyring_opens_a_file_but_no_other),
        cmocka_unit_test(every_changed_byte_and_every_truncation_is_refused),
        cmocka_unit_test(chunks_cannot_be_removed_moved_replaced_or_added),
        cmocka_unit_test(a_file_whose_writer_has_failed_is_refused),
    };
    return cmocka_run_group_tests(tests, set_up, NULL);
}
