- name: Check whether the node has already joined
  ansible.builtin.stat:
    path: "{{ quarry_config_directory }}/quarry.d/join.toml"
  register: quarry_join_file

# On the first run the seeder has only just started, so the operator cannot have supplied a token yet.
- name: Get a join token from a seeder
  ansible.builtin.command:
    argv: [quarry, join, --show, --expires, 1h, --json]
  # Some versions of Ansible reject an empty host name even in a skipped task.
  delegate_to: "{{ quarry_seeder or inventory_hostname }}"
  # By default, sshd drops connections when more than ten are being established concurrently.
  throttle: 5
  register: quarry_shown
  changed_when: false
  no_log: true
  when: quarry_join_token | length == 0 and quarry_seeder | length > 0 and quarry_start and not quarry_join_file.stat.exists

# Pass the token on standard input so that it is not stored on the host.
- name: Join the cluster with the token
  ansible.builtin.command:
    argv: [quarry, join, --no-start, --json, --token-file, "-", --config, "{{ quarry_config_directory }}/quarry.toml"]
    stdin: "{{ quarry_join_token or (quarry_shown.stdout | from_json).token }}"
  register: quarry_joined
  # Otherwise Ansible would log the token to the host's journal.
  no_log: true
  failed_when: false
  changed_when: quarry_joined.rc == 0 and (quarry_joined.stdout | from_json).isChanged
  when: quarry_join_token | length > 0 or quarry_shown is not skipped
  notify: Restart Quarry

- name: Report why the node failed to join
  ansible.builtin.fail:
    msg: "{{ quarry_joined.stderr | default('') or quarry_joined.stdout | default('') or quarry_joined.msg }}"
  when: quarry_joined.rc | default(0) != 0

- name: Show what must be fixed before Nova uses the gateway
  ansible.builtin.debug:
    msg: "{{ (quarry_joined.stdout | from_json).warnings }}"
  when: quarry_joined is not skipped and 'warnings' in (quarry_joined.stdout | from_json)
