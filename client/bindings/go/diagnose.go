//go:build linux && cgo

// This file explains why libkho cannot be loaded on a system.

package kho

import (
	"os"
	"regexp"
	"strings"
)

// diagnose returns the cause and the remedy if the library at path does not suit this system, and
// empty strings otherwise. report is the dynamic linker's error.
func diagnose(path, report string) (cause, remedy string) {
	const rebuild = "set KHO_LIBRARY to a libkho.so.1 that was built for this system, " +
		"or use kho's S3 gateway"
	find := func(pattern string) []string {
		return regexp.MustCompile(pattern).FindStringSubmatch(report)
	}

	// glibc's dynamic linker is missing, or musl's cannot resolve a symbol.
	if find(`ld-linux[^ /]*: (cannot open|No such)|Error relocating`) != nil {
		return "it needs glibc, but this system has another C library", rebuild
	}
	if version := find(`GLIBC_([\d.]+)' not found`); version != nil {
		return "this system's glibc is older than " + version[1], rebuild
	}
	if strings.Contains(report, "failed to map segment") {
		return "its file system is mounted noexec, or memory is short",
			"move it to a file system that allows programs"
	}

	missing := find(`([^ /]+): (cannot open [a-z ]+: )?No such file`)
	if missing == nil {
		return "", ""
	}

	// A missing file that is not libkho itself is one of its dependencies.
	if name := missing[1]; !strings.HasSuffix(path, name) {
		if name == "libssl.so.3" || name == "libcrypto.so.3" {
			name = "OpenSSL 3"
		}
		return "this system lacks " + name, "install " + name
	}

	// glibc reports a library for another processor as missing.
	if _, err := os.Stat(path); err == nil && strings.Contains(path, "/") {
		return "it was built for another processor", rebuild
	}
	return "", ""
}
