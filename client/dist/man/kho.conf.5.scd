kho.conf(5) "kho" "kho manual"

# NAME

kho.conf - defaults for the global options of the kho command

# SYNOPSIS

_/etc/kho/kho.conf_++
_~/.config/kho/kho.conf_

# DESCRIPTION

*kho*(1) takes each global option from the first of these sources that sets it:
the command line, the environment, the user's file, and the system's file. The
jobs of *kho-agent*(8) read the same files. The library reads
neither file.

Each line has the form _name_ = _value_, and is at the top of the file or in the
section *[kho]*. Lines that start with # or ; are comments. A relative path
starts at the file's directory. An unknown name is an error, and so is a second
value for one name.

A comment may also follow a value, with a space before and after its # or ;. Enclose a value in
quotes if it has such characters itself. A line has at most 64 KiB.

*kho* uses the cluster that the first of these names: *--cluster*, *--dir*,
*KHO_CLUSTER*, a local test cluster in _./kho-local_, the setting *dir* or else
*cluster* in the user's file, and the same in the system's file. If
*KHO_CLUSTER* and _./kho-local_ name different clusters, *kho* refuses to guess.
If _./kho-local_ is stopped or damaged, the command fails, and does not turn to
the real cluster.

# SETTINGS

@settings GLOBAL OPTIONS
# ENVIRONMENT

*KHO_CLUSTER*, *KHO_CERTS*, *KHO_ETCD*, *KHO_ACTOR*
	Override the settings *cluster*, *certs*, *etcd* and *actor*.

*KHO_PASSPHRASE*, *KHO_CA_PASSPHRASE*
	The passphrases of your own private key and of the CA's. Without them,
	*kho*(1) asks on the terminal if a key is encrypted.

*KHO_CONFIG*
	The only file to read. _/dev/null_ turns the files off.

*CACHE_DIRECTORY*, *XDG_CACHE_HOME*
	Replace _~/.cache_, whose directory _kho_ has the indexes of erasure ledgers.

*XDG_CONFIG_HOME*
	Replaces _~/.config_ in the path of the user's file.

# EXAMPLE

```
[kho]
cluster = 10.0.0.1:7700,10.0.0.2:7700,10.0.0.3:7700
deadline = 5s
```

# SEE ALSO

*kho*(1), *kho-node.conf*(5)
