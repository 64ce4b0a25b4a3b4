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

_/etc/kho/kho-repair.conf_
	The options of *kho-repair.service*, which runs *kho repair --watch*.

_/etc/kho/kho-monitor.conf_
	The options of *kho-monitor.service*, which runs *kho monitor*.

_/etc/kho/kho-audit.conf_
	The arguments of *kho-audit.service*, which runs *kho audit collect*.

_/etc/kho/kho-backup.conf_
	The arguments of *kho-backup.service*, which *kho-backup.timer* starts.

_/etc/kho/kho-mirror.conf_
	The options of *kho-mirror@NAME.service*, which runs *kho mirror NAME*.

_/usr/share/kho_
	Alert rules for Prometheus, and a dashboard for Grafana.

# SEE ALSO

*kho.conf*(5), *kho-node*(8), *kho-bench*(1), *libkho*(3)

The Debian package installs the guides in _/usr/share/doc/kho-tools_. Those for
admins are in _node/doc_, and those for developers are in _client/doc_.
