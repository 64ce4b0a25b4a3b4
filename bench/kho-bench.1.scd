kho-bench(1) "kho" "kho manual"

# NAME

kho-bench - measure the throughput and latency of kho

# SYNOPSIS

@help
# COMMANDS

@commands
# SEE ALSO

*kho*(1), *kho-node*(8)
