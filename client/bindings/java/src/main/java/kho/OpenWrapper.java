package kho;

import java.io.OutputStream;
import java.lang.StackWalker.StackFrame;
import java.util.Base64;
import java.util.List;
import java.util.zip.DeflaterOutputStream;
import javax.crypto.CipherOutputStream;

/**
 * Notices a wrapper that has written to an object and has yet to write its end: a compressor, an
 * archive, a cipher or a Base64 encoder of the JDK. It counts only if it writes directly to the
 * object, because a stream in between may split its output into several objects. The caller
 * serialises the calls.
 */
final class OpenWrapper {
    private static final StackWalker WALKER = StackWalker.getInstance(StackWalker.Option.RETAIN_CLASS_REFERENCE);

    private boolean written;
    private Class<?> type; // null unless a wrapper is open

    /** Notes who has called the writer. That is slow, so it ends at the first write of any other caller. */
    void noteWrite() {
        if (written && type == null) {
            return;
        }
        written = true;

        List<StackFrame> callers = WALKER.walk(frames -> frames
                .dropWhile(frame -> isOwn(frame.getDeclaringClass()))
                .takeWhile(frame -> writesAnEnd(frame.getDeclaringClass()))
                .toList());

        // A compressor's finish() writes its end, but leaves the stream open.
        boolean ended = callers.isEmpty() || callers.stream().anyMatch(frame -> frame.getMethodName().equals("finish"));
        type = ended ? null : callers.getFirst().getDeclaringClass();
    }

    /** Notes that the stream was closed, which each of those wrappers does after its end. */
    void noteClose() {
        type = null;
    }

    /** Returns the class of the open wrapper, or null. */
    Class<?> type() {
        return type;
    }

    /** The writer inherits one of its methods from {@code OutputStream}. */
    private static boolean isOwn(Class<?> caller) {
        return caller == OpenWrapper.class || caller == OutputStream.class || caller.getNestHost() == ObjectWriter.class;
    }

    private static boolean writesAnEnd(Class<?> caller) {
        return DeflaterOutputStream.class.isAssignableFrom(caller) || caller == CipherOutputStream.class
                || caller.getNestHost() == Base64.class;
    }
}
