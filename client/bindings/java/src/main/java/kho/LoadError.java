package kho;

import java.io.File;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Explains why a native library cannot be loaded on this system. */
final class LoadError {
    static final String UNPACKING_REMEDY = "JNA unpacks libraries before it loads them, so"
            + " -Djna.tmpdir must name a writable directory that is not mounted noexec";

    private static final String REBUILD =
            "Set KHO_LIBRARY to a libkho.so.1 that was built for this system, or use kho's S3 gateway";

    private static final Pattern NO_GLIBC =
            Pattern.compile("ld-linux[^ /]*: (cannot open|No such)|Error relocating");
    private static final Pattern OLD_GLIBC = Pattern.compile("GLIBC_([\\d.]+)' not found");
    private static final Pattern MISSING = Pattern.compile("([^ /]+): (cannot open [a-z ]+: )?No such file");

    private record Diagnosis(String cause, String remedy) {}

    private LoadError() {}

    /** Returns the error for JNA's own native library. */
    static UnsatisfiedLinkError ofJna(LinkageError failure) {
        String report = String.valueOf(failure.getMessage()).replace('\n', ' ');
        return create("JNA's own native library", report, UNPACKING_REMEDY, failure);
    }

    /** Returns the error for libkho. It gives {@code remedy} unless a more exact one is known. */
    static UnsatisfiedLinkError ofLibkho(String file, boolean isBundled, LinkageError failure, String remedy) {
        // After a heading, JNA lists one error per attempt. It tries the given file first, and the jar last.
        String[] lines = String.valueOf(failure.getMessage()).split("\n");
        String report = lines[isBundled || lines.length == 1 ? lines.length - 1 : 1];

        String what = isBundled ? "the jar's " + file : file;
        Diagnosis diagnosis = diagnose(file, isBundled, report);
        if (diagnosis == null) {
            return create(what, report, remedy, failure);
        }
        return create(what + ": " + diagnosis.cause(), report, diagnosis.remedy(), failure);
    }

    /** Interprets the dynamic linker's report. Returns null unless the library does not suit the system. */
    private static Diagnosis diagnose(String file, boolean isBundled, String report) {
        if (NO_GLIBC.matcher(report).find()) {
            return new Diagnosis("it needs glibc, but this system has another C library", REBUILD);
        }

        Matcher version = OLD_GLIBC.matcher(report);
        if (version.find()) {
            return new Diagnosis("this system's glibc is older than " + version.group(1), REBUILD);
        }

        if (report.contains("failed to map segment")) {
            return new Diagnosis("its file system is mounted noexec, or memory is short",
                    isBundled ? UNPACKING_REMEDY : "Move it to a file system that allows programs");
        }

        Matcher missing = MISSING.matcher(report);
        if (!missing.find()) {
            return null;
        }

        // A missing file that is not libkho itself is one of its dependencies.
        if (!file.endsWith(missing.group(1))) {
            String name = missing.group(1).replaceFirst("^lib(ssl|crypto)\\.so\\.3$", "OpenSSL 3");
            return new Diagnosis("this system lacks " + name, "Install " + name);
        }

        // glibc reports a library for another processor as missing.
        if (file.contains("/") && new File(file).exists()) {
            return new Diagnosis("it was built for another processor", REBUILD);
        }
        return null;
    }

    private static UnsatisfiedLinkError create(String what, String report, String remedy, LinkageError failure) {
        var error = new UnsatisfiedLinkError("cannot load " + what + " (" + report + "). " + remedy);
        error.initCause(failure);
        return error;
    }
}
