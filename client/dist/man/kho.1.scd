kho(1) "kho" "kho manual"

# NAME

kho - read and write the records of a kho cluster, and manage it

# SYNOPSIS

*kho* _COMMAND_ [_ARGUMENT_...] [_OPTION_...]

@help commands
@help options
# COMMANDS

@commands
# FILES

_/etc/kho/kho.conf_, _~/.config/kho/kho.conf_
	Defaults for the global options; see *kho.conf*(5).

_/usr/share/kho_
	Alert rules for Prometheus, and a dashboard for Grafana.

# SEE ALSO

*kho.conf*(5), *kho-agent*(8), *kho-node*(8), *kho-bench*(1), *libkho*(3)

The Debian package installs the guides in _/usr/share/doc/kho-tools_. Those for
admins are in _node/doc_, and those for developers are in _client/doc_.
