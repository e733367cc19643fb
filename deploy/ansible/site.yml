# Installs a seeder on each host in the quarry_seeders group and a node on each host in quarry_nodes.
- name: Quarry seeders
  hosts: quarry_seeders
  become: true
  roles:
    - role: quarry
      vars:
        quarry_role: seeder

- name: Quarry nodes
  hosts: quarry_nodes
  become: true
  roles:
    - role: quarry
      vars:
        quarry_role: node
