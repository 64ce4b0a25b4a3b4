/* Tests the sources of master keys, and the cipher against published test vectors. */
#include <internal/security/key_source.h>

#include <fcntl.h>
#include <signal.h>
#include <sys/stat.h>
#include <unistd.h>

#include <openssl/crypto.h>

#include <internal/security/openssl_cipher.h>

#include "tests/lib/unit.h"

#define KEY_A "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f"
#define KEY_B "FFEEDDCCBBAA99887766554433221100ffeeddccbbaa99887766554433221100"

static struct cipher *cipher;
static char directory[] = "/tmp/kho-key-source-XXXXXX", path[64], error[KEY_SOURCE_ERROR_SIZE];

static size_t from_hex(const char *hex, uint8_t *to)
{
    size_t len = 0;
    if (hex[0] != '\0')
        assert_int_equal(OPENSSL_hexstr2buf_ex(to, strlen(hex) / 2, &len, hex, '\0'), 1);
    return len;
}

static void assert_hex(const uint8_t *bytes, const char *hex)
{
    uint8_t expected[64];
    assert_int_equal(memcmp(bytes, expected, from_hex(hex, expected)), 0);
}

/* These are the test cases 13, 16 and 14 of the GCM specification by McGrew and Viega. Their order
 * changes the key twice, and each decryption reuses the key schedule of an encryption. */
static void the_cipher_matches_the_gcm_vectors(void **state)
{
    static const struct {
        const char *key, *nonce, *associated, *plain, *encrypted, *tag;
    } vectors[] = {
        {"", "", "", "", "", "530f8afbc74536b9a963b4f1c4cb738b"},
        {"feffe9928665731c6d6a8f9467308308feffe9928665731c6d6a8f9467308308",
         "cafebabefacedbaddecaf888", "feedfacedeadbeeffeedfacedeadbeefabaddad2",
         "d9313225f88406e5a55909c5aff5269a86a7a9531534f7da2e4c303d8a318a72"
         "1c3c0c95956809532fcf0e2449a6b525b16aedf5aa0de657ba637b39",
         "522dc1f099567d07f47f37a32a84427d643a8cdcbfe5c0c97598a2bd2555d1aa"
         "8cb08e48590dbb3da7b08b1056828838c5f61e6393ba7a0abcc9f662",
         "76fc6ece0f4e1768cddf8853bb2d551b"},
        {"", "", "", "00000000000000000000000000000000", "cea7403d4d606b6e074ec5d3baf39d18",
         "d0d1c8a799996bf0265b98b5d48ab919"},
    };
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(vectors); i++) {
        struct cipher_key key = {{0}};
        uint8_t associated[20], plain[60], bytes[60], tag[CIPHER_TAG_SIZE];
        struct cipher_text text = {
            .key = &key,
            .associated = {associated, from_hex(vectors[i].associated, associated)},
            .from = plain,
            .to = bytes,
            .len = from_hex(vectors[i].plain, plain)};
        from_hex(vectors[i].key, key.bytes);
        from_hex(vectors[i].nonce, text.nonce);
        cipher->encrypt(cipher, &text, tag);
        assert_hex(bytes, vectors[i].encrypted);
        assert_hex(tag, vectors[i].tag);

        text.from = bytes;
        text.to = plain;
        tag[15] ^= 1;
        assert_int_equal(cipher->decrypt(cipher, &text, tag), KHO_ECHECKSUM);
        tag[15] ^= 1;
        text.to = bytes;
        assert_int_equal(cipher->decrypt(cipher, &text, tag), 0);
        assert_hex(bytes, vectors[i].plain);
    }
}

/* These are the test cases 1 and 2 of RFC 4231. HMAC pads a short key with zeros. */
static void the_cipher_matches_the_hmac_vectors(void **state)
{
    struct cipher_key first = {{0}}, second = {"Jefe"}, digest;
    (void)state;
    memset(first.bytes, 0x0b, 20);
    cipher->derive(cipher, &first, (struct crypto_bytes){(const uint8_t *)"Hi There", 8}, &digest);
    assert_hex(digest.bytes, "b0344c61d8db38535ca8afceaf0bf12b881dc200c9833da726e9376c2e32cff7");
    cipher->derive(cipher, &second,
                   (struct crypto_bytes){(const uint8_t *)"what do ya want for nothing?", 28},
                   &digest);
    assert_hex(digest.bytes, "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843");
}

static void file_write(const char *text, mode_t mode)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC, 0600);
    assert_int_equal(write(fd, text, strlen(text)), strlen(text));
    assert_int_equal(fchmod(fd, mode), 0);
    close(fd);
}

static void assert_loads_a_and_b(struct key_source source)
{
    struct keyring keyring;
    assert_int_equal(key_source_load(&source, &keyring, error), 0);
    assert_int_equal(keyring.count, 2);
    assert_hex(keyring.keys[0].key.bytes, KEY_A);
    assert_hex(keyring.keys[1].key.bytes, KEY_B);
    assert_hex(keyring.keys[0].id.bytes, "2d12c53aeea272b97aa7591a2186907f");
}

static void assert_refused(struct key_source source, const char *cause)
{
    struct keyring keyring = {.count = 5};
    assert_int_equal(key_source_load(&source, &keyring, error), KHO_EKEYSOURCE);
    assert_int_equal(keyring.count, 5);
    if (strstr(error, cause) == NULL || strstr(error, "0102030405") != NULL)
        fail_msg("expected '%s' and no key in: %s", cause, error);
}

static void every_source_gives_the_same_keys(void **state)
{
    struct keyring keyring = {.count = 5};
    (void)state;
    file_write("# new\n  " KEY_A " \r\n\n" KEY_A "\n" KEY_B, 0640);
    setenv("CREDENTIALS_DIRECTORY", directory, 1);
    assert_loads_a_and_b((struct key_source){.file = path});
    assert_loads_a_and_b((struct key_source){.credential = "keys"});
    assert_loads_a_and_b((struct key_source){.command = "cat; cat $CREDENTIALS_DIRECTORY/keys"});
    assert_int_equal(key_source_load(&(struct key_source){.file = NULL}, &keyring, error), 0);
    assert_int_equal(keyring.count, 0);
}

static void an_invalid_file_is_refused_without_showing_it(void **state)
{
    const struct key_source source = {.file = path};
    (void)state;
    file_write(KEY_A "\n", 0644);
    assert_refused(source, "chmod 600");
    file_write("# none\n", 0600);
    assert_refused(source, "no master key");
    file_write(KEY_B "\n" KEY_A "0\n", 0600);
    assert_refused(source, "line 2 is not");
    file_write("g00102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f", 0600);
    assert_refused(source, "line 1 is not");
    assert_refused((struct key_source){.file = directory}, "not a regular file");
    assert_refused((struct key_source){.file = path, .command = "true"}, "only one of");
    assert_refused((struct key_source){.credential = "../keys"}, "has no '/'");
    unsetenv("CREDENTIALS_DIRECTORY");
    assert_refused((struct key_source){.credential = "keys"}, "LoadCredential");
    unlink(path);
    assert_refused(source, "No such file");
}

static void a_command_must_succeed(void **state)
{
    sigset_t blocked;
    (void)state;
    assert_refused((struct key_source){.command = "echo " KEY_A "; exit 3"}, "exit code 3");
    assert_refused((struct key_source){.command = "true"}, "no master key");
    assert_refused((struct key_source){.command = "yes " KEY_A}, "longer than");
    assert_refused((struct key_source){.command = "printf '%064x\\n' 1 2 3 4 5 6 7 8 9"},
                   "more than 8");
    /* The command does not inherit the signal mask of a daemon. */
    sigemptyset(&blocked);
    sigaddset(&blocked, SIGUSR1);
    sigprocmask(SIG_BLOCK, &blocked, NULL);
    assert_refused((struct key_source){.command = "kill -USR1 $$; echo " KEY_A}, "by signal");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_cipher_matches_the_gcm_vectors),
        cmocka_unit_test(the_cipher_matches_the_hmac_vectors),
        cmocka_unit_test(every_source_gives_the_same_keys),
        cmocka_unit_test(an_invalid_file_is_refused_without_showing_it),
        cmocka_unit_test(a_command_must_succeed),
    };
    if (mkdtemp(directory) == NULL || openssl_cipher_create(&cipher) != 0)
        return 1;
    snprintf(path, sizeof path, "%s/keys", directory);
    int failed = cmocka_run_group_tests(tests, NULL, NULL);
    openssl_cipher_destroy(cipher);
    unlink(path);
    rmdir(directory);
    return failed;
}
