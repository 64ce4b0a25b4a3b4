"""Reads what the files of a data directory hold, as somebody with the master key could.

It follows the descriptions of the formats, and shares no code with the node. It ignores the index
and the list of commits, so it also finds dead records, and blocks in files that the node has
forgotten."""

import ctypes
import hmac
import os
import struct

from harness import check, wait_for

_crypto, _lz4 = ctypes.CDLL("libcrypto.so.3"), ctypes.CDLL("liblz4.so.1")
_zstd = ctypes.CDLL("libzstd.so.1")
_zstd.ZSTD_decompress.argtypes = [ctypes.c_char_p, ctypes.c_size_t] * 2
_crypto.EVP_CIPHER_CTX_new.restype = _crypto.EVP_aes_256_gcm.restype = ctypes.c_void_p
_SET_TAG = 0x11
_ZEROS = bytes(1 << 16)  # no encrypted block contains that many, so they are skipped


def _decrypt(key, nonce, associated, tag, text):
    """Decrypts with AES-256-GCM. Returns None if the tag does not match."""
    context = ctypes.c_void_p(_crypto.EVP_CIPHER_CTX_new())
    plain, length = ctypes.create_string_buffer(len(text)), ctypes.byref(ctypes.c_int())
    _crypto.EVP_DecryptInit_ex(context, ctypes.c_void_p(_crypto.EVP_aes_256_gcm()), None, key, nonce)
    _crypto.EVP_DecryptUpdate(context, None, length, associated, len(associated))
    _crypto.EVP_DecryptUpdate(context, plain, length, text, len(text))
    _crypto.EVP_CIPHER_CTX_ctrl(context, _SET_TAG, len(tag), tag)
    valid = _crypto.EVP_DecryptFinal_ex(context, plain, length) == 1
    _crypto.EVP_CIPHER_CTX_free(context)
    return plain.raw if valid else None


def _decompress(packed, size):
    raw = ctypes.create_string_buffer(size)
    check(_lz4.LZ4_decompress_safe(packed, raw, len(packed), size) == size, "valid LZ4")
    return raw.raw


def _decompress_zstd(body, size):
    """Returns the records of a zstd block. Their content hashes stay masked."""
    raw = ctypes.create_string_buffer(size)
    check(_zstd.ZSTD_decompress(raw, size, body[16:], len(body) - 16) == size, "valid zstd")
    return raw.raw


def _value(stored, size):
    """Decodes a value that its writer has compressed in chunks."""
    value, at = b"", 0
    while at < len(stored):
        header, = struct.unpack_from("<I", stored, at)
        chunk = stored[at + 4:at + 4 + (header & 0x7FFFFFFF)]
        value += chunk if header >> 31 else _decompress(chunk, min(size - len(value), 1 << 16))
        at += 4 + len(chunk)
    return value


def _values(body):
    at = 0
    while at < len(body):
        key_len, codec, size, stored = struct.unpack_from("<4xHxB12xII", body, at)
        at += 48 + key_len + 24 + stored
        yield _value(body[at - stored:at], size) if codec else body[at - stored:at]


class Decoder:
    """Decodes one encrypted node. It remembers the data keys of all manifests that it has seen."""

    def __init__(self, directory, key_file):
        self.directory, self.data_keys = directory, {}
        with open(key_file, encoding="ascii") as file:
            self.master_key = bytes.fromhex(next(line for line in file if line[0] not in "#\n"))

    def read_manifest(self, shard):
        """Learns the current data keys, so that their files can be decoded once they are reclaimed."""
        with open(os.path.join(self.directory, "shard-%03d" % shard, "manifest"), "rb") as file:
            manifest = file.read()
        length, segments = struct.unpack_from("<8xQ100xI", manifest)
        at = length - 64 - 72 - 32 * segments
        key = hmac.digest(self.master_key, b"kho envelope\0" + manifest[at + 16:at + 48], "sha256")
        keys = _decrypt(key, bytes(12), manifest[32:at], manifest[at + 48:at + 64],
                        manifest[at + 64:length])
        check(keys, "the master key opens the manifest of " + self.directory)
        for i in range(segments):
            segment, = struct.unpack_from("<Q", manifest, 256 + 160 * i)
            self.data_keys[shard, segment] = keys[72 + 32 * i:104 + 32 * i]

    def _block(self, content, at):
        """Returns the records of a block, or None if it is still being written."""
        shard, segment, offset, size, stored, codec, split = struct.unpack_from("<48xI4xQQII4xBB", content, at)
        if (shard, segment) not in self.data_keys:
            self.read_manifest(shard)
        if (shard, segment) not in self.data_keys:
            raise KeyError(segment)

        def part(nonce_offset, tag_at, start, end):
            return _decrypt(self.data_keys[shard, segment],
                            content[at + 144:at + 152] + struct.pack("<I", nonce_offset), content[at:at + 96],
                            content[at + tag_at:at + tag_at + 16], content[at + 192 + start:at + 192 + end])

        parts = [part(offset + 1, 112, 0, 1096), part(offset, 152, 1096, stored)] if split else [
            part(offset, 152, 0, stored)]
        body = None if None in parts else b"".join(parts)
        if not body or not codec:
            return body
        return _decompress_zstd(body, size) if codec == 2 else _decompress(body, size)

    def _contents(self, file):
        """Yields the bytes of a file, and then each value in its blocks."""
        try:
            with open(file, "rb") as source:
                content = b"".join(chunk for chunk in iter(lambda: source.read(len(_ZEROS)), b"")
                                   if chunk != _ZEROS)
        except FileNotFoundError:
            return
        yield content
        at = content.find(b"khoB\3\0\1\0")
        while at >= 0:
            try:
                body = self._block(content, at)
            except KeyError:
                # A node removes a segment and its key from the manifest just before it deletes the file.
                wait_for("the deletion of %s, whose data key is unknown" % file, lambda: not os.path.exists(file))
                return
            yield from _values(body or b"")
            at = content.find(b"khoB\3\0\1\0", at + 192)

    def search(self, pattern):
        """Returns the matches of a compiled expression in all files, and in their decoded values."""
        return {match for directory, _, files in os.walk(self.directory) for file in files
                for content in self._contents(os.path.join(directory, file))
                for match in pattern.findall(content)}
