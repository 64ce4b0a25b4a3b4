//go:build linux && cgo

// This file keeps a compressor or an archive that is still open from cutting an object short.
//
// Such a wrapper writes its end in Close, so it is still open if the object's last write came from
// any other of its methods. Only the standard library's count, and only if none of the program's
// code is in between, because that may split one stream into several objects.

package kho

import (
	"runtime"
	"strings"
)

// A writeOrigin has the innermost callers of a write. They are resolved only for the commit.
type writeOrigin [16]uintptr

// originOfWrite returns the callers of the method that calls it.
func originOfWrite() (origin writeOrigin) {
	runtime.Callers(3, origin[:])
	return origin
}

// openWrapper returns the type of the wrapper that has made the write and has more to write, such
// as "compress/gzip.Writer", or "".
func (origin writeOrigin) openWrapper() string {
	var wrapper string
	frames := runtime.CallersFrames(origin[:])
	for {
		frame, _ := frames.Next()
		if strings.HasPrefix(frame.Function, "bufio.") { // A zip.Writer has a buffer of its own.
			continue
		}
		if !strings.HasPrefix(frame.Function, "compress/") && !strings.HasPrefix(frame.Function, "archive/") {
			return wrapper
		}

		if path, method, found := strings.Cut(frame.Function, ".(*Writer)."); found {
			if method == "Close" {
				return ""
			}
			wrapper = path + ".Writer"
		}
	}
}
