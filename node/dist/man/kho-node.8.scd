kho-node(8) "kho" "kho manual"

# NAME

kho-node - storage node of the kho replicated record store

@sections
# FILES

_/etc/kho/kho-node-NAME.conf_
	The options of *kho-node@NAME.service*, which runs one node per disk; see *kho-node.conf*(5).

_/var/lib/kho/NAME/data_
	The data directory of that service. Never restore it from a copy, because
	the node would forget writes that it has acknowledged.

_/var/lib/kho/NAME/data/node-key_
	The private key with which the node signs attestations, audit blocks and
	erasure statements. The first start with *--certs* creates it.

# SEE ALSO

*kho*(1), *kho-node.conf*(5)

The Debian package installs the guides for admins in
_/usr/share/doc/kho-node/node/doc_. Start with _deploy.md_.
_security.md_ explains certificates and grants, and _encryption.md_ master keys.
