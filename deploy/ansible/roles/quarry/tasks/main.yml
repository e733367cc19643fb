- name: Check the required variables
  ansible.builtin.assert:
    that:
      - quarry_role in ["node", "seeder"]
      - quarry_deb | length > 0
      - quarry_role == "node" or quarry_cluster_key_file | length > 0
    fail_msg: "set quarry_role (node or seeder), quarry_deb and, for a seeder, quarry_cluster_key_file"
    quiet: true

- name: Copy the package to the host
  ansible.builtin.copy:
    src: "{{ quarry_deb }}"
    dest: "/var/cache/apt/archives/{{ quarry_deb | basename }}"
    owner: root
    group: root
    mode: "0644"
  register: quarry_package

- name: Query the installed package version
  ansible.builtin.command:
    argv: [dpkg-query, --show, "--showformat=${db:Status-Status} ${Version}", quarry]
  register: quarry_installed
  changed_when: false
  failed_when: false
  check_mode: false

# Does nothing if this version is already installed. On upgrade, the package itself restarts a running daemon.
- name: Install the package
  ansible.builtin.apt:
    deb: "/var/cache/apt/archives/{{ quarry_deb | basename }}"
  # In check mode, the package may not have been copied.
  when: not (ansible_check_mode and quarry_package.changed)

# In check mode, the package may not be installed yet, in which case the quarry user does not exist.
- name: Install the cluster key
  ansible.builtin.copy:
    src: "{{ quarry_cluster_key_file }}"
    dest: /etc/quarry/cluster.key
    owner: "{{ 'root' if ansible_check_mode and not quarry_installed.stdout.startswith('installed ') else 'quarry' }}"
    group: "{{ 'root' if ansible_check_mode and not quarry_installed.stdout.startswith('installed ') else 'quarry' }}"
    mode: "0600"
  diff: false
  when: quarry_role == "seeder"
  notify: Restart Quarry

- name: Write the settings
  ansible.builtin.template:
    src: quarry.toml.j2
    dest: "/etc/quarry/{{ 'seeder' if quarry_role == 'seeder' else 'quarry' }}.toml"
    owner: root
    group: "{{ 'root' if ansible_check_mode and not quarry_installed.stdout.startswith('installed ') else 'quarry' }}"
    mode: "0640"
    validate: "{{ omit if ansible_check_mode else '/usr/bin/quarry config check --config %s' }}"
  notify: Restart Quarry

- name: Join the cluster
  ansible.builtin.import_tasks: join.yml
  when: quarry_role == "node" and not ansible_check_mode

# This check also covers the files in quarry.d or seeder.d. If it fails, no handler runs and the daemon is not restarted.
- name: Validate the complete configuration
  ansible.builtin.command:
    argv: [quarry, config, check, --config, "/etc/quarry/{{ 'seeder' if quarry_role == 'seeder' else 'quarry' }}.toml"]
  changed_when: false
  when: not ansible_check_mode

- name: Create the drop-in directory for quarry.slice
  ansible.builtin.file:
    path: /etc/systemd/system/quarry.slice.d
    state: directory
    owner: root
    group: root
    mode: "0755"
  register: quarry_slice_settings

- name: Keep Quarry off the CPU cores dedicated to instances
  ansible.builtin.copy:
    content: |
      [Slice]
      AllowedCPUs={{ quarry_allowed_cpus }}
    dest: /etc/systemd/system/quarry.slice.d/cpus.conf
    owner: root
    group: root
    mode: "0644"
  # In check mode, the directory may not have been created.
  when: not (ansible_check_mode and quarry_slice_settings.changed)
  notify: Restart Quarry

# The role never stops these services, because running guests may still depend on them after the settings are removed.
- name: Start the standby and, if needed, the disk writer and the FUSE server
  ansible.builtin.systemd_service:
    name: "{{ item.unit }}"
    enabled: true
    state: started
    daemon_reload: true
  vars:
    quarry_nova: "{{ quarry_settings.nova | default({}) }}"
    quarry_base_files: "{{ quarry_nova.baseFiles | default('auto') }}"
  loop:
    - unit: quarry-standby.service
      needed: true
    - unit: quarry-writer.socket
      needed: "{{ quarry_base_files != 'auto' or quarry_nova.url | default('') != '' }}"
    - unit: quarry-fuse.service
      needed: "{{ quarry_base_files == 'lazy' or quarry_nova.url | default('') != '' }}"
  when: quarry_role == 'node' and quarry_start and not ansible_check_mode and item.needed | bool

- name: Start the daemon
  ansible.builtin.systemd_service:
    name: "quarry-{{ quarry_role }}"
    enabled: true
    state: started
    daemon_reload: true
  when: quarry_start and not ansible_check_mode

# A node presents its new certificate only after a restart.
- name: Run pending restarts
  ansible.builtin.meta: flush_handlers

- name: Approve the node
  ansible.builtin.import_tasks: approve.yml
  when: quarry_role == "node" and quarry_approve_on | length > 0 and quarry_start and not ansible_check_mode
