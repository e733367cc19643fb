# Any machine with a join token can claim a name. So the role approves the peer id that this host reports.
- name: Read the peer id of the node
  ansible.builtin.command:
    argv: [quarry, status, --json]
  register: quarry_status
  changed_when: false

# The answer has the state and the group that the host had before.
- name: Approve the node on a seeder
  ansible.builtin.command:
    argv: "{{ ['quarry', 'hosts', 'approve', '--yes', '--json'] + quarry_group_option + ['--', quarry_peer] }}"
  delegate_to: "{{ quarry_approve_on or inventory_hostname }}"
  # By default, sshd drops connections if more than ten begin at once.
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
