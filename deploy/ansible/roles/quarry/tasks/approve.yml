# Any machine with a join token can claim a host name, so the role approves the peer ID that this host reports instead.
- name: Read the node's peer ID
  ansible.builtin.command:
    argv: [quarry, status, --json]
  register: quarry_status
  changed_when: false

# The response contains the host's state and group from before the approval.
- name: Approve the node on a seeder
  ansible.builtin.command:
    argv: "{{ ['quarry', 'hosts', 'approve', '--yes', '--json'] + quarry_group_option + ['--', quarry_peer] }}"
  delegate_to: "{{ quarry_approve_on or inventory_hostname }}"
  # By default, sshd drops connections when more than ten are being established concurrently.
  throttle: 5
  vars:
    quarry_peer: "{{ (quarry_status.stdout | from_json).nodeId }}"
    quarry_group_option: "{{ ['--group', quarry_group | string] if quarry_group else [] }}"
    quarry_approval: "{{ (quarry_approved.stdout | from_json).approvals | first }}"
  register: quarry_approved
  changed_when:
    - quarry_approved.rc == 0
    - >-
      quarry_approval.host.state != "approved"
      or quarry_approval.host.group != quarry_approval.group
      or quarry_approval.replaces | length > 0
