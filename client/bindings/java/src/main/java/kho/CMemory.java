package kho;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.jna.Native;
import com.sun.jna.Pointer;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.Arrays;

/**
 * Reads and writes C memory by address.
 *
 * <p>Each accessor of JNA's Pointer is a JNI call, and a request needs dozens of accesses. This
 * class instead views the address space through direct buffers, whose accessors compile to plain
 * loads and stores. Such a buffer is called a window, and owns no memory. A window starts at every
 * multiple of 1 GiB and is 2 GiB long. It therefore contains every object that is smaller than
 * 1 GiB and starts in the window's first half.
 */
final class CMemory {
    private static final int GIB = 1 << 30;

    private record Window(long base, ByteBuffer bytes) {}

    /** A cache without a lock. Windows are immutable, so a race only creates one twice. */
    private static final Window[] WINDOWS = new Window[1024];

    private CMemory() {}

    private static ByteBuffer window(long address) {
        long base = address & -GIB;
        int slot = (int) (address >>> 30) & (WINDOWS.length - 1);
        Window window = WINDOWS[slot];
        if (window == null || window.base != base) {
            ByteBuffer bytes = new Pointer(base).getByteBuffer(0, Integer.MAX_VALUE);
            window = new Window(base, bytes.order(ByteOrder.nativeOrder()));
            WINDOWS[slot] = window;
        }
        return window.bytes;
    }

    private static int offset(long address) {
        return (int) address & (GIB - 1);
    }

    /** Allocates memory, which the caller frees with {@link Native#free}. */
    static long allocate(long size) {
        long address = Native.malloc(size);
        if (address == 0) {
            throw new OutOfMemoryError("cannot allocate " + size + " bytes of native memory");
        }
        return address;
    }

    static ByteBuffer view(long address, int length) {
        return window(address).slice(offset(address), length);
    }

    static int getInt(long address) {
        return window(address).getInt(offset(address));
    }

    static long getLong(long address) {
        return window(address).getLong(offset(address));
    }

    static byte[] getBytes(long address, int length) {
        byte[] bytes = new byte[length];
        if (length > 0) {
            window(address).get(offset(address), bytes);
        }
        return bytes;
    }

    /** Returns the C string at an address, or null for NULL. */
    static String getString(long address) {
        return address == 0 ? null : new Pointer(address).getString(0, UTF_8.name());
    }

    static void putShort(long address, int value) {
        window(address).putShort(offset(address), (short) value);
    }

    static void putInt(long address, int value) {
        window(address).putInt(offset(address), value);
    }

    static void putLong(long address, long value) {
        window(address).putLong(offset(address), value);
    }

    /** Copies bytes to an address, and returns the address that follows them. */
    static long putBytes(long address, byte[] bytes) {
        if (bytes.length < GIB) {
            window(address).put(offset(address), bytes);
        } else {
            new Pointer(address).write(0, bytes, 0, bytes.length);
        }
        return address + bytes.length;
    }

    /** Zeroes a struct, whose size is a multiple of 8. */
    static void zero(long address, int size) {
        ByteBuffer window = window(address);
        for (int i = 0; i < size; i += Long.BYTES) {
            window.putLong(offset(address) + i, 0);
        }
    }

    /** Encodes text as a C string. It rejects a zero byte, with {@code what} in the message. */
    static byte[] encode(String text, String what) {
        if (text.indexOf('\0') >= 0) {
            throw new IllegalArgumentException(what + " contains a zero byte; remove it");
        }
        byte[] bytes = text.getBytes(UTF_8);
        return Arrays.copyOf(bytes, bytes.length + 1);
    }
}
