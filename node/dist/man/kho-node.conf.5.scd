kho-node.conf(5) "kho" "kho manual"

# NAME

kho-node.conf - configuration of a kho storage node

# SYNOPSIS

_/etc/kho/kho-node-NAME.conf_

# DESCRIPTION

*kho-node@NAME.service* passes this file to *kho-node run --config*. Start from a
copy of _/etc/kho/kho-node.conf_, which no unit reads. Each line has the
form _name_ = _value_, and is at the top of the file or in the section *[node]*.
Lines that start with # or ; are comments. An unknown name is an error. If
two lines give one name different values, the later one counts, and the node warns
of both. The command line overrides the file.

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
