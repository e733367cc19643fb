galaxy_info:
  role_name: quarry
  author: the authors of Quarry
  description: Installs Quarry, a peer-to-peer image cache for OpenStack compute hosts
  license: Apache-2.0
  min_ansible_version: "2.14"
  platforms:
    - name: Debian
      versions: [all]
    - name: Ubuntu
      versions: [all]
dependencies: []
