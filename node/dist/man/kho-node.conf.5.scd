kho-node.conf(5) "kho" "kho manual"

# NAME

kho-node.conf - configuration of a kho storage node

# SYNOPSIS

_/etc/kho/kho-node-NAME.conf_

# DESCRIPTION

*kho-node@NAME.service* passes this file to *kho-node run --config*. Start from a
copy of _/etc/kho/kho-node.conf_, which no unit reads. Each line has the
form _name_ = _value_, and is at the top of the file or in the section *[node]*.
Lines that start with # or ; are comments. An unknown name is an error, and so is
a second value for one name. The command line overrides the file.

A comment may also follow a value, with a space before and after its # or ;. Enclose a value in
quotes if it has such characters itself. A line has at most 64 KiB.

A SIZE is a number of bytes, optionally with K, M, G or T (powers of 1,024).
A TIME needs a unit, as in 30s, 10m, 6h or 2d.

*systemctl reload kho-node@NAME* makes the node read the file again. The node logs
which changes it has applied, and which need a restart. Before a restart, check
with *kho node ok-to-stop* that the cluster can spare the node.

# SETTINGS

@settings RUN
# EXAMPLE

```
[node]
data = /var/lib/kho/a/data
listen = 10.0.0.1:7700
certs = /etc/kho/certs/node-a
key-file = /etc/kho/master-key
memory = 4G
```

# SEE ALSO

*kho-node*(8), *kho*(1)
