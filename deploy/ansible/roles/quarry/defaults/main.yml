# node or seeder
quarry_role: node
# the package, on the machine that runs Ansible
quarry_deb: ""
# for a seeder: the cluster key there (`quarry key`); keep it in a vault
quarry_cluster_key_file: ""
# for a node: the seeder in the inventory that makes its join token
quarry_seeder: "{{ groups['quarry_seeders'] | default([]) | first | default('') }}"
# for a node, if no seeder is in the inventory: what `quarry join --show` prints on a seeder
quarry_join_token: ""
# for a node: the seeder in the inventory that approves it. If empty, run `quarry hosts approve` yourself
quarry_approve_on: "{{ quarry_seeder }}"
# for a node: its group (docs/hosts.md). If empty, a host keeps its group, and a new one gets "default"
quarry_group: ""
# settings as quarry.toml has them: section, key, value
quarry_settings: {}
# the cores that it may use, such as "0-3": those that are not in Nova's cpu_dedicated_set
quarry_allowed_cpus: ""
# a host without systemd (a chroot, a container): nothing is started or approved
quarry_start: true
