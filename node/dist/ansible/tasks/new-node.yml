# Checks the unpacked program `new_node` before it replaces the installed one.
- name: Refuse a node that is older, or cannot use the protocol, the settings or the data
  shell: |
    set -e
    command -v kho-node >/dev/null || exit 0
    old=$(kho-node --version) new=$({{ new_node }} --version)
    [ "${old#*(}" = "${new#*(}" ] && printf '%s\n' "$old" "$new" | sort --version-sort --check=quiet ||
        { echo "$new cannot replace $old; see upgrade.md" >&2; exit 1; }
    for name in {{ found.nodes | dict2items | selectattr('value.has_data') | map(attribute='key') | join(' ') }}; do
        runuser -u kho -- {{ new_node }} check --config /etc/kho/kho-node-$name.conf
    done
  when: "'kho-node' in packages"
  changed_when: false
