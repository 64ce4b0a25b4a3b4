kho-bench(1) "kho" "kho manual"

# NAME

kho-bench - measure the throughput and latency of kho

# SYNOPSIS

@help
# COMMANDS

@commands
# RESULTS

Rates count only the records that succeeded, and latencies omit the calls that failed. Failures are
reported beside them. The page of *--html* and the member *messages* of *--json* repeat each warning and error of a load.

Every value that is read is compared. In *put*, *append* and *mixed*, each client also keeps a sample of
up to 16,384 acknowledged writes and 64 MiB from the whole run, and reads it back at the end. The
summary says how much was read back, and INCOMPLETE if that was not all. The run fails if a read
shows that one of these writes was lost, or that a value of another run has replaced it. The check
cannot see the loss of a write outside the sample, or of one that was overwritten before it was read.

Several runs may write to one collection with *--loaded* and *--shared*. They then accept each other's
values, and each checks only its own writes.

# SIGNALS

SIGINT, SIGTERM and SIGHUP stop a run, which then reports what it has measured so far and exits with 1.
The calls in flight and the read-back get up to 10 seconds.

# ENVIRONMENT

*KHO_CLUSTER*
	The default of *--cluster*. It is ignored if *--local*, *--shards*, *--dir*, *--memory*, *--secure* or *--insecure* asks for local nodes.

*KHO_CERTS*
	The default of *--certs*.

*KHO_ETCD*
	The default of *--etcd*.

*TMPDIR*
	The default of *--dir*.

# SEE ALSO

*kho*(1), *kho-node*(8)
