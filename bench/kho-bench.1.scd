kho-bench(1) "kho" "kho manual"

# NAME

kho-bench - measure the throughput and latency of kho

# SYNOPSIS

@help
# COMMANDS

@commands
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
