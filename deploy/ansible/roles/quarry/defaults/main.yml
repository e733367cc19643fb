# Either "node" or "seeder".
quarry_role: node
# Path to the deb package on the Ansible control node.
quarry_deb: ""
# Seeders only: path to the cluster key (`quarry key`) on the control node. Keep the key in a vault.
quarry_cluster_key_file: ""
# Nodes only: the inventory name of the seeder that issues the join token.
quarry_seeder: "{{ groups['quarry_seeders'] | default([]) | first | default('') }}"
# Nodes only, if the inventory contains no seeder: the token that `quarry join --show` prints on a seeder.
quarry_join_token: ""
# Nodes only: the inventory name of the seeder that approves the node. If empty, run `quarry hosts approve` manually.
quarry_approve_on: "{{ quarry_seeder }}"
# Nodes only: the host group (docs/hosts.md). If empty, an existing host keeps its group and a new host joins "default".
quarry_group: ""
# Settings for quarry.toml, as a nested mapping of section, key and value.
quarry_settings: {}
# CPU cores that Quarry can use, such as "0-3". Choose cores outside Nova's cpu_dedicated_set.
quarry_allowed_cpus: ""
# Set to false on a host without systemd, such as a chroot or container, to skip starting services and approving the node.
quarry_start: true
