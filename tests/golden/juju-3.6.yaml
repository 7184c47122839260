deploy | juju:
  deploy first.charm a --storage data=lxd,1G: succeeds
  deploy first.charm b: succeeds
deploy | a/0 | 1 data-storage-attached:
  $APT_LISTCHANGES_FRONTEND: none
  $CHARM_DIR: /var/lib/juju/agents/unit-a-0/charm
  $CLOUD_API_VERSION: ''
  $DEBIAN_FRONTEND: noninteractive
  $JUJU_AGENT_SOCKET_ADDRESS: <set>
  $JUJU_AGENT_SOCKET_NETWORK: unix
  $JUJU_API_ADDRESSES: <address>:17070
  $JUJU_AVAILABILITY_ZONE: <set>
  $JUJU_CHARM_DIR: /var/lib/juju/agents/unit-a-0/charm
  $JUJU_CHARM_FTP_PROXY: ''
  $JUJU_CHARM_HTTPS_PROXY: ''
  $JUJU_CHARM_HTTP_PROXY: ''
  $JUJU_CHARM_NO_PROXY: 127.0.0.1,localhost,::1
  $JUJU_CONTEXT_ID: <set>
  $JUJU_DISPATCH_PATH: hooks/data-storage-attached
  $JUJU_HOOK_NAME: data-storage-attached
  $JUJU_MACHINE_ID: '0'
  $JUJU_MODEL_NAME: <model>
  $JUJU_MODEL_UUID: <uuid>
  $JUJU_PRINCIPAL_UNIT: ''
  $JUJU_SLA: unsupported
  $JUJU_STORAGE_ID: data/0
  $JUJU_STORAGE_KIND: filesystem
  $JUJU_STORAGE_LOCATION: /var/lib/juju/storage/data/0
  $JUJU_UNIT_NAME: a/0
  $JUJU_VERSION: 3.6.<patch>
  $LANG: C.UTF-8
  $PATH: <set>
  $TERM: tmux-256color
  config-get:
    word: one
  goal-state:
    relations: {}
    units:
      a/0:
        since: <time>
        status: waiting
  is-leader: true
  relation-ids out: []
  relation-ids peers: []
  secret-get --label shared: 'exit 1: ERROR consumer label "shared" not found'
  status-get --include-data:
    message: agent initialising
    status: waiting
    status-data: {}
  storage-get -s data/0:
    kind: filesystem
    location: /var/lib/juju/storage/data/0
  storage-list:
  - data/0
deploy | a/0 | 2 install:
  $JUJU_DISPATCH_PATH: hooks/install
  $JUJU_HOOK_NAME: install
  $JUJU_STORAGE_ID: <absent>
  $JUJU_STORAGE_KIND: <absent>
  $JUJU_STORAGE_LOCATION: <absent>
  goal-state:
    relations: {}
    units:
      a/0:
        since: <time>
        status: maintenance
  status-get --include-data:
    message: installing charm software
    status: maintenance
    status-data: {}
deploy | a/0 | 3 peers-relation-created:
  $JUJU_DISPATCH_PATH: hooks/peers-relation-created
  $JUJU_HOOK_NAME: peers-relation-created
  $JUJU_RELATION: peers
  $JUJU_RELATION_ID: peers:0
  $JUJU_REMOTE_APP: a
  $JUJU_REMOTE_UNIT: ''
  goal-state:
    relations: {}
    units:
      a/0:
        since: <time>
        status: active
  relation-get -r peers:0 - a/0:
    egress-subnets: <address>/32
    ingress-address: <address>
    private-address: <address>
  relation-get -r peers:0 - a/1: 'exit 1: ERROR cannot read settings for unit "a/1" in relation "a:peers": unit "a/1": settings
    not found'
  relation-get -r peers:0 - a/2: 'exit 1: ERROR cannot read settings for unit "a/2" in relation "a:peers": unit "a/2": settings
    not found'
  relation-get -r peers:0 --app - a: {}
  relation-ids peers:
  - peers:0
  relation-list -r peers:0: []
  status-get --include-data:
    message: ''
    status: active
    status-data: {}
deploy | a/0 | 4 leader-elected:
  $JUJU_DISPATCH_PATH: hooks/leader-elected
  $JUJU_HOOK_NAME: leader-elected
  $JUJU_RELATION: <absent>
  $JUJU_RELATION_ID: <absent>
  $JUJU_REMOTE_APP: <absent>
  $JUJU_REMOTE_UNIT: <absent>
deploy | a/0 | 5 config-changed:
  $JUJU_DISPATCH_PATH: hooks/config-changed
  $JUJU_HOOK_NAME: config-changed
deploy | a/0 | 6 start:
  $JUJU_DISPATCH_PATH: hooks/start
  $JUJU_HOOK_NAME: start
deploy | b/0 | 1 install:
  $APT_LISTCHANGES_FRONTEND: none
  $CHARM_DIR: /var/lib/juju/agents/unit-b-0/charm
  $CLOUD_API_VERSION: ''
  $DEBIAN_FRONTEND: noninteractive
  $JUJU_AGENT_SOCKET_ADDRESS: <set>
  $JUJU_AGENT_SOCKET_NETWORK: unix
  $JUJU_API_ADDRESSES: <address>:17070
  $JUJU_AVAILABILITY_ZONE: <set>
  $JUJU_CHARM_DIR: /var/lib/juju/agents/unit-b-0/charm
  $JUJU_CHARM_FTP_PROXY: ''
  $JUJU_CHARM_HTTPS_PROXY: ''
  $JUJU_CHARM_HTTP_PROXY: ''
  $JUJU_CHARM_NO_PROXY: 127.0.0.1,localhost,::1
  $JUJU_CONTEXT_ID: <set>
  $JUJU_DISPATCH_PATH: hooks/install
  $JUJU_HOOK_NAME: install
  $JUJU_MACHINE_ID: '1'
  $JUJU_MODEL_NAME: <model>
  $JUJU_MODEL_UUID: <uuid>
  $JUJU_PRINCIPAL_UNIT: ''
  $JUJU_SLA: unsupported
  $JUJU_UNIT_NAME: b/0
  $JUJU_VERSION: 3.6.<patch>
  $LANG: C.UTF-8
  $PATH: <set>
  $TERM: tmux-256color
  config-get:
    word: one
  goal-state:
    relations: {}
    units:
      b/0:
        since: <time>
        status: maintenance
  is-leader: true
  relation-ids in: []
  relation-ids peers: []
  secret-get --label shared: 'exit 1: ERROR consumer label "shared" not found'
  status-get --include-data:
    message: installing charm software
    status: maintenance
    status-data: {}
  storage-list: []
deploy | b/0 | 2 peers-relation-created:
  $JUJU_DISPATCH_PATH: hooks/peers-relation-created
  $JUJU_HOOK_NAME: peers-relation-created
  $JUJU_RELATION: peers
  $JUJU_RELATION_ID: peers:1
  $JUJU_REMOTE_APP: b
  $JUJU_REMOTE_UNIT: ''
  goal-state:
    relations: {}
    units:
      b/0:
        since: <time>
        status: active
  relation-get -r peers:1 - b/0:
    egress-subnets: <address>/32
    ingress-address: <address>
    private-address: <address>
  relation-get -r peers:1 - b/1: 'exit 1: ERROR cannot read settings for unit "b/1" in relation "b:peers": unit "b/1": settings
    not found'
  relation-get -r peers:1 - b/2: 'exit 1: ERROR cannot read settings for unit "b/2" in relation "b:peers": unit "b/2": settings
    not found'
  relation-get -r peers:1 --app - b: {}
  relation-ids peers:
  - peers:1
  relation-list -r peers:1: []
  status-get --include-data:
    message: ''
    status: active
    status-data: {}
deploy | b/0 | 3 leader-elected:
  $JUJU_DISPATCH_PATH: hooks/leader-elected
  $JUJU_HOOK_NAME: leader-elected
  $JUJU_RELATION: <absent>
  $JUJU_RELATION_ID: <absent>
  $JUJU_REMOTE_APP: <absent>
  $JUJU_REMOTE_UNIT: <absent>
deploy | b/0 | 4 config-changed:
  $JUJU_DISPATCH_PATH: hooks/config-changed
  $JUJU_HOOK_NAME: config-changed
deploy | b/0 | 5 start:
  $JUJU_DISPATCH_PATH: hooks/start
  $JUJU_HOOK_NAME: start
deploy | status:
  a/0: active, idle, leader
  b/0: active, idle, leader
the leaders write to their peer relations | juju:
  exec --unit a/0: succeeds
  exec --unit b/0: succeeds
  ssh --no-host-key-checks 0 true: succeeds
the leaders write to their peer relations | a/0 | 1 juju exec:
  $APT_LISTCHANGES_FRONTEND: none
  $CHARM_DIR: /var/lib/juju/agents/unit-a-0/charm
  $CLOUD_API_VERSION: ''
  $DEBIAN_FRONTEND: noninteractive
  $JUJU_ACTION_NAME: juju-exec
  $JUJU_ACTION_TAG: <set>
  $JUJU_ACTION_UUID: <set>
  $JUJU_AGENT_SOCKET_ADDRESS: <set>
  $JUJU_AGENT_SOCKET_NETWORK: unix
  $JUJU_API_ADDRESSES: <address>:17070
  $JUJU_AVAILABILITY_ZONE: <set>
  $JUJU_CHARM_DIR: /var/lib/juju/agents/unit-a-0/charm
  $JUJU_CHARM_FTP_PROXY: ''
  $JUJU_CHARM_HTTPS_PROXY: ''
  $JUJU_CHARM_HTTP_PROXY: ''
  $JUJU_CHARM_NO_PROXY: 127.0.0.1,localhost,::1
  $JUJU_CONTEXT_ID: <set>
  $JUJU_HOOK_NAME: ''
  $JUJU_MACHINE_ID: '0'
  $JUJU_MODEL_NAME: <model>
  $JUJU_MODEL_UUID: <uuid>
  $JUJU_PRINCIPAL_UNIT: ''
  $JUJU_SLA: unsupported
  $JUJU_UNIT_NAME: a/0
  $JUJU_VERSION: 3.6.<patch>
  $LANG: C.UTF-8
  $PATH: <set>
  $TERM: tmux-256color
  relation-set -r $(relation-ids peers) --app from=leader: ''
  secret-add --label shared word=first: 'secret://<uuid>/<secret>

    '
the leaders write to their peer relations | a/0 | 2 peers-relation-changed:
  $JUJU_DISPATCH_PATH: hooks/peers-relation-changed
  $JUJU_HOOK_NAME: peers-relation-changed
  $JUJU_RELATION: peers
  $JUJU_RELATION_ID: peers:0
  $JUJU_REMOTE_APP: a
  $JUJU_REMOTE_UNIT: ''
  relation-get -r peers:0 --app - a:
    from: leader
  secret-get --label shared:
    word: first
the leaders write to their peer relations | b/0 | 1 juju exec:
  $APT_LISTCHANGES_FRONTEND: none
  $CHARM_DIR: /var/lib/juju/agents/unit-b-0/charm
  $CLOUD_API_VERSION: ''
  $DEBIAN_FRONTEND: noninteractive
  $JUJU_ACTION_NAME: juju-exec
  $JUJU_ACTION_TAG: <set>
  $JUJU_ACTION_UUID: <set>
  $JUJU_AGENT_SOCKET_ADDRESS: <set>
  $JUJU_AGENT_SOCKET_NETWORK: unix
  $JUJU_API_ADDRESSES: <address>:17070
  $JUJU_AVAILABILITY_ZONE: <set>
  $JUJU_CHARM_DIR: /var/lib/juju/agents/unit-b-0/charm
  $JUJU_CHARM_FTP_PROXY: ''
  $JUJU_CHARM_HTTPS_PROXY: ''
  $JUJU_CHARM_HTTP_PROXY: ''
  $JUJU_CHARM_NO_PROXY: 127.0.0.1,localhost,::1
  $JUJU_CONTEXT_ID: <set>
  $JUJU_HOOK_NAME: ''
  $JUJU_MACHINE_ID: '1'
  $JUJU_MODEL_NAME: <model>
  $JUJU_MODEL_UUID: <uuid>
  $JUJU_PRINCIPAL_UNIT: ''
  $JUJU_SLA: unsupported
  $JUJU_UNIT_NAME: b/0
  $JUJU_VERSION: 3.6.<patch>
  $LANG: C.UTF-8
  $PATH: <set>
  $TERM: tmux-256color
  relation-set -r $(relation-ids peers) --app from=leader: ''
  secret-add --label shared word=first: 'secret://<uuid>/<secret>

    '
the leaders write to their peer relations | b/0 | 2 peers-relation-changed:
  $JUJU_DISPATCH_PATH: hooks/peers-relation-changed
  $JUJU_HOOK_NAME: peers-relation-changed
  $JUJU_RELATION: peers
  $JUJU_RELATION_ID: peers:1
  $JUJU_REMOTE_APP: b
  $JUJU_REMOTE_UNIT: ''
  relation-get -r peers:1 --app - b:
    from: leader
  secret-get --label shared:
    word: first
the leaders write to their peer relations | status:
  a/0: active, idle, leader
  b/0: active, idle, leader
add a unit to each application | juju:
  add-unit a: succeeds
  add-unit b: succeeds
add a unit to each application | a/0 | 1 peers-relation-joined:
  $JUJU_DISPATCH_PATH: hooks/peers-relation-joined
  $JUJU_HOOK_NAME: peers-relation-joined
  $JUJU_REMOTE_UNIT: a/1
  goal-state:
    relations: {}
    units:
      a/0:
        since: <time>
        status: active
      a/1:
        since: <time>
        status: active
  relation-get -r peers:0 - a/1:
    egress-subnets: <address>/32
    ingress-address: <address>
    private-address: <address>
  relation-list -r peers:0:
  - a/1
add a unit to each application | a/0 | 2 peers-relation-changed:
  $JUJU_DISPATCH_PATH: hooks/peers-relation-changed
  $JUJU_HOOK_NAME: peers-relation-changed
add a unit to each application | a/1 | 1 data-storage-attached:
  $APT_LISTCHANGES_FRONTEND: none
  $CHARM_DIR: /var/lib/juju/agents/unit-a-1/charm
  $CLOUD_API_VERSION: ''
  $DEBIAN_FRONTEND: noninteractive
  $JUJU_AGENT_SOCKET_ADDRESS: <set>
  $JUJU_AGENT_SOCKET_NETWORK: unix
  $JUJU_API_ADDRESSES: <address>:17070
  $JUJU_AVAILABILITY_ZONE: <set>
  $JUJU_CHARM_DIR: /var/lib/juju/agents/unit-a-1/charm
  $JUJU_CHARM_FTP_PROXY: ''
  $JUJU_CHARM_HTTPS_PROXY: ''
  $JUJU_CHARM_HTTP_PROXY: ''
  $JUJU_CHARM_NO_PROXY: 127.0.0.1,localhost,::1
  $JUJU_CONTEXT_ID: <set>
  $JUJU_DISPATCH_PATH: hooks/data-storage-attached
  $JUJU_HOOK_NAME: data-storage-attached
  $JUJU_MACHINE_ID: '2'
  $JUJU_MODEL_NAME: <model>
  $JUJU_MODEL_UUID: <uuid>
  $JUJU_PRINCIPAL_UNIT: ''
  $JUJU_SLA: unsupported
  $JUJU_STORAGE_ID: data/1
  $JUJU_STORAGE_KIND: filesystem
  $JUJU_STORAGE_LOCATION: /var/lib/juju/storage/data/1
  $JUJU_UNIT_NAME: a/1
  $JUJU_VERSION: 3.6.<patch>
  $LANG: C.UTF-8
  $PATH: <set>
  $TERM: tmux-256color
  config-get:
    word: one
  goal-state:
    relations: {}
    units:
      a/0:
        since: <time>
        status: active
      a/1:
        since: <time>
        status: waiting
  is-leader: false
  relation-ids out: []
  relation-ids peers: []
  secret-get --label shared:
    word: first
  status-get --include-data:
    message: agent initialising
    status: waiting
    status-data: {}
  storage-get -s data/1:
    kind: filesystem
    location: /var/lib/juju/storage/data/1
  storage-list:
  - data/1
add a unit to each application | a/1 | 2 install:
  $JUJU_DISPATCH_PATH: hooks/install
  $JUJU_HOOK_NAME: install
  $JUJU_STORAGE_ID: <absent>
  $JUJU_STORAGE_KIND: <absent>
  $JUJU_STORAGE_LOCATION: <absent>
  goal-state:
    relations: {}
    units:
      a/0:
        since: <time>
        status: active
      a/1:
        since: <time>
        status: maintenance
  status-get --include-data:
    message: installing charm software
    status: maintenance
    status-data: {}
add a unit to each application | a/1 | 3 peers-relation-created:
  $JUJU_DISPATCH_PATH: hooks/peers-relation-created
  $JUJU_HOOK_NAME: peers-relation-created
  $JUJU_RELATION: peers
  $JUJU_RELATION_ID: peers:0
  $JUJU_REMOTE_APP: a
  $JUJU_REMOTE_UNIT: ''
  goal-state:
    relations: {}
    units:
      a/0:
        since: <time>
        status: active
      a/1:
        since: <time>
        status: active
  relation-get -r peers:0 - a/0:
    egress-subnets: <address>/32
    ingress-address: <address>
    private-address: <address>
  relation-get -r peers:0 - a/1:
    egress-subnets: <address>/32
    ingress-address: <address>
    private-address: <address>
  relation-get -r peers:0 - a/2: 'exit 1: ERROR cannot read settings for unit "a/2" in relation "a:peers": unit "a/2": settings
    not found'
  relation-get -r peers:0 --app - a:
    from: leader
  relation-ids peers:
  - peers:0
  relation-list -r peers:0: []
  status-get --include-data:
    message: ''
    status: active
    status-data: {}
add a unit to each application | a/1 | 4 leader-settings-changed:
  $JUJU_DISPATCH_PATH: hooks/leader-settings-changed
  $JUJU_HOOK_NAME: leader-settings-changed
  $JUJU_RELATION: <absent>
  $JUJU_RELATION_ID: <absent>
  $JUJU_REMOTE_APP: <absent>
  $JUJU_REMOTE_UNIT: <absent>
add a unit to each application | a/1 | 5 config-changed:
  $JUJU_DISPATCH_PATH: hooks/config-changed
  $JUJU_HOOK_NAME: config-changed
add a unit to each application | a/1 | 6 start:
  $JUJU_DISPATCH_PATH: hooks/start
  $JUJU_HOOK_NAME: start
add a unit to each application | a/1 | 7 peers-relation-changed:
  $JUJU_DISPATCH_PATH: hooks/peers-relation-changed
  $JUJU_HOOK_NAME: peers-relation-changed
  $JUJU_RELATION: peers
  $JUJU_RELATION_ID: peers:0
  $JUJU_REMOTE_APP: a
  $JUJU_REMOTE_UNIT: ''
add a unit to each application | a/1 | 8 peers-relation-joined:
  $JUJU_DISPATCH_PATH: hooks/peers-relation-joined
  $JUJU_HOOK_NAME: peers-relation-joined
  $JUJU_REMOTE_UNIT: a/0
  relation-list -r peers:0:
  - a/0
add a unit to each application | a/1 | 9 peers-relation-changed:
  $JUJU_DISPATCH_PATH: hooks/peers-relation-changed
  $JUJU_HOOK_NAME: peers-relation-changed
add a unit to each application | b/0 | 1 peers-relation-joined:
  $JUJU_DISPATCH_PATH: hooks/peers-relation-joined
  $JUJU_HOOK_NAME: peers-relation-joined
  $JUJU_REMOTE_UNIT: b/1
  goal-state:
    relations: {}
    units:
      b/0:
        since: <time>
        status: active
      b/1:
        since: <time>
        status: active
  relation-get -r peers:1 - b/1:
    egress-subnets: <address>/32
    ingress-address: <address>
    private-address: <address>
  relation-list -r peers:1:
  - b/1
add a unit to each application | b/0 | 2 peers-relation-changed:
  $JUJU_DISPATCH_PATH: hooks/peers-relation-changed
  $JUJU_HOOK_NAME: peers-relation-changed
add a unit to each application | b/1 | 1 install:
  $APT_LISTCHANGES_FRONTEND: none
  $CHARM_DIR: /var/lib/juju/agents/unit-b-1/charm
  $CLOUD_API_VERSION: ''
  $DEBIAN_FRONTEND: noninteractive
  $JUJU_AGENT_SOCKET_ADDRESS: <set>
  $JUJU_AGENT_SOCKET_NETWORK: unix
  $JUJU_API_ADDRESSES: <address>:17070
  $JUJU_AVAILABILITY_ZONE: <set>
  $JUJU_CHARM_DIR: /var/lib/juju/agents/unit-b-1/charm
  $JUJU_CHARM_FTP_PROXY: ''
  $JUJU_CHARM_HTTPS_PROXY: ''
  $JUJU_CHARM_HTTP_PROXY: ''
  $JUJU_CHARM_NO_PROXY: 127.0.0.1,localhost,::1
  $JUJU_CONTEXT_ID: <set>
  $JUJU_DISPATCH_PATH: hooks/install
  $JUJU_HOOK_NAME: install
  $JUJU_MACHINE_ID: '3'
  $JUJU_MODEL_NAME: <model>
  $JUJU_MODEL_UUID: <uuid>
  $JUJU_PRINCIPAL_UNIT: ''
  $JUJU_SLA: unsupported
  $JUJU_UNIT_NAME: b/1
  $JUJU_VERSION: 3.6.<patch>
  $LANG: C.UTF-8
  $PATH: <set>
  $TERM: tmux-256color
  config-get:
    word: one
  goal-state:
    relations: {}
    units:
      b/0:
        since: <time>
        status: active
      b/1:
        since: <time>
        status: maintenance
  is-leader: false
  relation-ids in: []
  relation-ids peers: []
  secret-get --label shared:
    word: first
  status-get --include-data:
    message: installing charm software
    status: maintenance
    status-data: {}
  storage-list: []
add a unit to each application | b/1 | 2 peers-relation-created:
  $JUJU_DISPATCH_PATH: hooks/peers-relation-created
  $JUJU_HOOK_NAME: peers-relation-created
  $JUJU_RELATION: peers
  $JUJU_RELATION_ID: peers:1
  $JUJU_REMOTE_APP: b
  $JUJU_REMOTE_UNIT: ''
  goal-state:
    relations: {}
    units:
      b/0:
        since: <time>
        status: active
      b/1:
        since: <time>
        status: active
  relation-get -r peers:1 - b/0:
    egress-subnets: <address>/32
    ingress-address: <address>
    private-address: <address>
  relation-get -r peers:1 - b/1:
    egress-subnets: <address>/32
    ingress-address: <address>
    private-address: <address>
  relation-get -r peers:1 - b/2: 'exit 1: ERROR cannot read settings for unit "b/2" in relation "b:peers": unit "b/2": settings
    not found'
  relation-get -r peers:1 --app - b:
    from: leader
  relation-ids peers:
  - peers:1
  relation-list -r peers:1: []
  status-get --include-data:
    message: ''
    status: active
    status-data: {}
add a unit to each application | b/1 | 3 leader-settings-changed:
  $JUJU_DISPATCH_PATH: hooks/leader-settings-changed
  $JUJU_HOOK_NAME: leader-settings-changed
  $JUJU_RELATION: <absent>
  $JUJU_RELATION_ID: <absent>
  $JUJU_REMOTE_APP: <absent>
  $JUJU_REMOTE_UNIT: <absent>
add a unit to each application | b/1 | 4 config-changed:
  $JUJU_DISPATCH_PATH: hooks/config-changed
  $JUJU_HOOK_NAME: config-changed
add a unit to each application | b/1 | 5 start:
  $JUJU_DISPATCH_PATH: hooks/start
  $JUJU_HOOK_NAME: start
add a unit to each application | b/1 | 6 peers-relation-changed:
  $JUJU_DISPATCH_PATH: hooks/peers-relation-changed
  $JUJU_HOOK_NAME: peers-relation-changed
  $JUJU_RELATION: peers
  $JUJU_RELATION_ID: peers:1
  $JUJU_REMOTE_APP: b
  $JUJU_REMOTE_UNIT: ''
add a unit to each application | b/1 | 7 peers-relation-joined:
  $JUJU_DISPATCH_PATH: hooks/peers-relation-joined
  $JUJU_HOOK_NAME: peers-relation-joined
  $JUJU_REMOTE_UNIT: b/0
  relation-list -r peers:1:
  - b/0
add a unit to each application | b/1 | 8 peers-relation-changed:
  $JUJU_DISPATCH_PATH: hooks/peers-relation-changed
  $JUJU_HOOK_NAME: peers-relation-changed
add a unit to each application | status:
  a/0: active, idle, leader
  a/1: active, idle
  b/0: active, idle, leader
  b/1: active, idle
a unit writes its databag, and an option changes | juju:
  config b word=two: succeeds
  exec --unit a/1: succeeds
a unit writes its databag, and an option changes | a/0 | 1 peers-relation-changed:
  relation-get -r peers:0 - a/1:
    egress-subnets: <address>/32
    from: follower
    ingress-address: <address>
    private-address: <address>
a unit writes its databag, and an option changes | a/1 | 1 juju exec:
  $APT_LISTCHANGES_FRONTEND: none
  $CHARM_DIR: /var/lib/juju/agents/unit-a-1/charm
  $CLOUD_API_VERSION: ''
  $DEBIAN_FRONTEND: noninteractive
  $JUJU_ACTION_NAME: juju-exec
  $JUJU_ACTION_TAG: <set>
  $JUJU_ACTION_UUID: <set>
  $JUJU_AGENT_SOCKET_ADDRESS: <set>
  $JUJU_AGENT_SOCKET_NETWORK: unix
  $JUJU_API_ADDRESSES: <address>:17070
  $JUJU_AVAILABILITY_ZONE: <set>
  $JUJU_CHARM_DIR: /var/lib/juju/agents/unit-a-1/charm
  $JUJU_CHARM_FTP_PROXY: ''
  $JUJU_CHARM_HTTPS_PROXY: ''
  $JUJU_CHARM_HTTP_PROXY: ''
  $JUJU_CHARM_NO_PROXY: 127.0.0.1,localhost,::1
  $JUJU_CONTEXT_ID: <set>
  $JUJU_HOOK_NAME: ''
  $JUJU_MACHINE_ID: '2'
  $JUJU_MODEL_NAME: <model>
  $JUJU_MODEL_UUID: <uuid>
  $JUJU_PRINCIPAL_UNIT: ''
  $JUJU_SLA: unsupported
  $JUJU_UNIT_NAME: a/1
  $JUJU_VERSION: 3.6.<patch>
  $LANG: C.UTF-8
  $PATH: <set>
  $TERM: tmux-256color
  relation-get -r $(relation-ids peers) from a/1: 'follower

    '
  relation-set -r $(relation-ids peers) from=follower: ''
a unit writes its databag, and an option changes | b/0 | 1 config-changed:
  $JUJU_DISPATCH_PATH: hooks/config-changed
  $JUJU_HOOK_NAME: config-changed
  $JUJU_RELATION: <absent>
  $JUJU_RELATION_ID: <absent>
  $JUJU_REMOTE_APP: <absent>
  $JUJU_REMOTE_UNIT: <absent>
  config-get:
    word: two
a unit writes its databag, and an option changes | b/1 | 1 config-changed:
  $JUJU_DISPATCH_PATH: hooks/config-changed
  $JUJU_HOOK_NAME: config-changed
  $JUJU_RELATION: <absent>
  $JUJU_RELATION_ID: <absent>
  $JUJU_REMOTE_APP: <absent>
  $JUJU_REMOTE_UNIT: <absent>
  config-get:
    word: two
a unit writes its databag, and an option changes | status:
  a/0: active, idle, leader
  a/1: active, idle
  b/0: active, idle, leader
  b/1: active, idle
hook commands on a leader and on a follower | juju:
  exec --unit a/0: succeeds
  exec --unit a/1: succeeds
  run b/0 look: succeeds
hook commands on a leader and on a follower | a/0 | 1 juju exec:
  $APT_LISTCHANGES_FRONTEND: none
  $CHARM_DIR: /var/lib/juju/agents/unit-a-0/charm
  $CLOUD_API_VERSION: ''
  $DEBIAN_FRONTEND: noninteractive
  $JUJU_ACTION_NAME: juju-exec
  $JUJU_ACTION_TAG: <set>
  $JUJU_ACTION_UUID: <set>
  $JUJU_AGENT_SOCKET_ADDRESS: <set>
  $JUJU_AGENT_SOCKET_NETWORK: unix
  $JUJU_API_ADDRESSES: <address>:17070
  $JUJU_AVAILABILITY_ZONE: <set>
  $JUJU_CHARM_DIR: /var/lib/juju/agents/unit-a-0/charm
  $JUJU_CHARM_FTP_PROXY: ''
  $JUJU_CHARM_HTTPS_PROXY: ''
  $JUJU_CHARM_HTTP_PROXY: ''
  $JUJU_CHARM_NO_PROXY: 127.0.0.1,localhost,::1
  $JUJU_CONTEXT_ID: <set>
  $JUJU_HOOK_NAME: ''
  $JUJU_MACHINE_ID: '0'
  $JUJU_MODEL_NAME: <model>
  $JUJU_MODEL_UUID: <uuid>
  $JUJU_PRINCIPAL_UNIT: ''
  $JUJU_SLA: unsupported
  $JUJU_UNIT_NAME: a/0
  $JUJU_VERSION: 3.6.<patch>
  $LANG: C.UTF-8
  $PATH: <set>
  $TERM: tmux-256color
  config-get --all --format=json:
    token: null
    word: one
  config-get word: 'one

    '
  is-leader: 'True

    '
  leader-get --format=json:
    word: first
  leader-get missing --format=json: null
  leader-get word: 'first

    '
  leader-set word=first: ''
  network-get missing: 'exit 1: ERROR no network config found for binding "missing"'
  network-get peers --ingress-address: '<address>

    '
  open-port 8080; open-port 53/udp; opened-ports --format=json:
  - 8080/tcp
  - 53/udp
  relation-get -r $(relation-ids peers) missing a/0 --format=json: null
  relation-get -r peers:99 - a/0: 'exit 2: ERROR invalid value "peers:99" for option -r: relation not found'
  relation-ids peers: 'peers:0

    '
  relation-list -r $(relation-ids peers): 'a/1

    '
  relation-list -r $(relation-ids peers) --app: 'a

    '
  relation-set -r $(relation-ids peers) --app from=leader: ''
  secret-add --expire soon word=other: 'exit 2: ERROR expire time or duration "soon" not valid'
  secret-add --label other --expire 2099-01-02T03:04:05.678 word=other: 'secret://<uuid>/<secret>

    '
  secret-get --label missing: 'exit 1: ERROR consumer label "missing" not found'
  secret-ids --format=json:
  - <secret>
  secret-info-get --label other --format=json:
    <secret>:
      expiry: '2099-01-02T03:04:05.678Z'
      label: other
      owner: application
      revision: 1
  secret-info-get --label shared --format=json:
    <secret>:
      label: shared
      owner: application
      revision: 1
      rotation: never
  state-set key=value; state-get --format=json:
    key: value
  status-get --application=true --include-data --format=json:
    application-status:
      message: fine
      status: active
      status-data: {}
      units:
        a/0:
          message: ''
          status: active
          status-data: {}
        a/1:
          message: ''
          status: active
          status-data: {}
  status-set --application=true active fine: ''
  status-set error: 'exit 2: ERROR invalid status "error", expected one of [maintenance blocked waiting active]'
  storage-get -s data/99: 'exit 2: ERROR invalid value "data/99" for option -s: storage attachment data/99:a/0 not found'
  unit-get private-address: '<address>

    '
hook commands on a leader and on a follower | a/1 | 1 juju exec:
  $APT_LISTCHANGES_FRONTEND: none
  $CHARM_DIR: /var/lib/juju/agents/unit-a-1/charm
  $CLOUD_API_VERSION: ''
  $DEBIAN_FRONTEND: noninteractive
  $JUJU_ACTION_NAME: juju-exec
  $JUJU_ACTION_TAG: <set>
  $JUJU_ACTION_UUID: <set>
  $JUJU_AGENT_SOCKET_ADDRESS: <set>
  $JUJU_AGENT_SOCKET_NETWORK: unix
  $JUJU_API_ADDRESSES: <address>:17070
  $JUJU_AVAILABILITY_ZONE: <set>
  $JUJU_CHARM_DIR: /var/lib/juju/agents/unit-a-1/charm
  $JUJU_CHARM_FTP_PROXY: ''
  $JUJU_CHARM_HTTPS_PROXY: ''
  $JUJU_CHARM_HTTP_PROXY: ''
  $JUJU_CHARM_NO_PROXY: 127.0.0.1,localhost,::1
  $JUJU_CONTEXT_ID: <set>
  $JUJU_HOOK_NAME: ''
  $JUJU_MACHINE_ID: '2'
  $JUJU_MODEL_NAME: <model>
  $JUJU_MODEL_UUID: <uuid>
  $JUJU_PRINCIPAL_UNIT: ''
  $JUJU_SLA: unsupported
  $JUJU_UNIT_NAME: a/1
  $JUJU_VERSION: 3.6.<patch>
  $LANG: C.UTF-8
  $PATH: <set>
  $TERM: tmux-256color
  config-get --all --format=json:
    token: null
    word: one
  config-get word: 'one

    '
  is-leader: 'False

    '
  leader-get --format=json: {}
  leader-get missing --format=json: null
  leader-get word: ''
  leader-set word=first: 'exit 1: ERROR cannot write leadership settings: cannot write settings: not the leader'
  network-get missing: 'exit 1: ERROR no network config found for binding "missing"'
  network-get peers --ingress-address: '<address>

    '
  open-port 8080; open-port 53/udp; opened-ports --format=json:
  - 8080/tcp
  - 53/udp
  relation-get -r $(relation-ids peers) missing a/0 --format=json: null
  relation-get -r peers:99 - a/0: 'exit 2: ERROR invalid value "peers:99" for option -r: relation not found'
  relation-ids peers: 'peers:0

    '
  relation-list -r $(relation-ids peers): 'a/0

    '
  relation-list -r $(relation-ids peers) --app: 'a

    '
  relation-set -r $(relation-ids peers) --app from=leader: 'exit 1: ERROR cannot write relation settings'
  secret-add --expire soon word=other: 'exit 2: ERROR expire time or duration "soon" not valid'
  secret-add --label other --expire 2099-01-02T03:04:05.678 word=other: 'exit 1: ERROR this unit is not the leader'
  secret-get --label missing: 'exit 1: ERROR consumer label "missing" not found'
  secret-ids --format=json: null
  secret-info-get --label other --format=json: 'exit 1: ERROR secret "other" not found'
  secret-info-get --label shared --format=json: 'exit 1: ERROR secret "shared" not found'
  state-set key=value; state-get --format=json:
    key: value
  status-get --application=true --include-data --format=json: 'exit 1: ERROR finding application status: this unit is not
    the leader'
  status-set --application=true active fine: 'exit 1: ERROR this unit is not the leader'
  status-set error: 'exit 2: ERROR invalid status "error", expected one of [maintenance blocked waiting active]'
  storage-get -s data/99: 'exit 2: ERROR invalid value "data/99" for option -s: storage attachment data/99:a/1 not found'
  unit-get private-address: '<address>

    '
hook commands on a leader and on a follower | a/1 | 2 leader-settings-changed:
  $JUJU_DISPATCH_PATH: hooks/leader-settings-changed
  $JUJU_HOOK_NAME: leader-settings-changed
  $JUJU_RELATION: <absent>
  $JUJU_RELATION_ID: <absent>
  $JUJU_REMOTE_APP: <absent>
  $JUJU_REMOTE_UNIT: <absent>
  relation-get -r peers:0 - a/1:
    egress-subnets: <address>/32
    from: follower
    ingress-address: <address>
    private-address: <address>
hook commands on a leader and on a follower | b/0 | 1 actions/look:
  $JUJU_ACTION_NAME: look
  $JUJU_ACTION_TAG: <set>
  $JUJU_ACTION_UUID: <set>
  $JUJU_DISPATCH_PATH: actions/look
  $JUJU_HOOK_NAME: ''
hook commands on a leader and on a follower | status:
  a/0: active, idle, leader
  a/1: active, idle
  b/0: active, idle, leader
  b/1: active, idle
relate the applications | juju:
  integrate a:out b:in: succeeds
relate the applications | a/0 | 1 out-relation-created:
  $JUJU_DISPATCH_PATH: hooks/out-relation-created
  $JUJU_HOOK_NAME: out-relation-created
  $JUJU_RELATION: out
  $JUJU_RELATION_ID: out:2
  $JUJU_REMOTE_APP: b
  $JUJU_REMOTE_UNIT: ''
  goal-state:
    relations:
      out:
        b:
          since: <time>
          status: joined
        b/0:
          since: <time>
          status: active
        b/1:
          since: <time>
          status: active
    units:
      a/0:
        since: <time>
        status: active
      a/1:
        since: <time>
        status: active
  relation-get -r out:2 --app - a: {}
  relation-get -r out:2 --app - b: {}
  relation-ids out:
  - out:2
  relation-list -r out:2: []
relate the applications | a/0 | 2 out-relation-joined:
  $JUJU_DISPATCH_PATH: hooks/out-relation-joined
  $JUJU_HOOK_NAME: out-relation-joined
  $JUJU_REMOTE_UNIT: b/0
  relation-list -r out:2: <by chance>
relate the applications | a/0 | 3 out-relation-changed:
  $JUJU_DISPATCH_PATH: hooks/out-relation-changed
  $JUJU_HOOK_NAME: out-relation-changed
relate the applications | a/0 | 4 out-relation-joined:
  $JUJU_DISPATCH_PATH: hooks/out-relation-joined
  $JUJU_HOOK_NAME: out-relation-joined
  $JUJU_REMOTE_UNIT: b/1
relate the applications | a/0 | 5 out-relation-changed:
  $JUJU_DISPATCH_PATH: hooks/out-relation-changed
  $JUJU_HOOK_NAME: out-relation-changed
relate the applications | a/1 | 1 out-relation-created:
  $JUJU_DISPATCH_PATH: hooks/out-relation-created
  $JUJU_HOOK_NAME: out-relation-created
  $JUJU_RELATION: out
  $JUJU_RELATION_ID: out:2
  $JUJU_REMOTE_APP: b
  $JUJU_REMOTE_UNIT: ''
  goal-state:
    relations:
      out:
        b:
          since: <time>
          status: joined
        b/0:
          since: <time>
          status: active
        b/1:
          since: <time>
          status: active
    units:
      a/0:
        since: <time>
        status: active
      a/1:
        since: <time>
        status: active
  relation-get -r out:2 --app - a: 'exit 1: ERROR permission denied'
  relation-get -r out:2 --app - b: {}
  relation-ids out:
  - out:2
  relation-list -r out:2: []
relate the applications | a/1 | 2 out-relation-joined:
  $JUJU_DISPATCH_PATH: hooks/out-relation-joined
  $JUJU_HOOK_NAME: out-relation-joined
  $JUJU_REMOTE_UNIT: b/0
  relation-list -r out:2: <by chance>
relate the applications | a/1 | 3 out-relation-changed:
  $JUJU_DISPATCH_PATH: hooks/out-relation-changed
  $JUJU_HOOK_NAME: out-relation-changed
relate the applications | a/1 | 4 out-relation-joined:
  $JUJU_DISPATCH_PATH: hooks/out-relation-joined
  $JUJU_HOOK_NAME: out-relation-joined
  $JUJU_REMOTE_UNIT: b/1
relate the applications | a/1 | 5 out-relation-changed:
  $JUJU_DISPATCH_PATH: hooks/out-relation-changed
  $JUJU_HOOK_NAME: out-relation-changed
relate the applications | b/0 | 1 in-relation-created:
  $JUJU_ACTION_NAME: <absent>
  $JUJU_ACTION_TAG: <absent>
  $JUJU_ACTION_UUID: <absent>
  $JUJU_DISPATCH_PATH: hooks/in-relation-created
  $JUJU_HOOK_NAME: in-relation-created
  $JUJU_RELATION: in
  $JUJU_RELATION_ID: in:2
  $JUJU_REMOTE_APP: a
  $JUJU_REMOTE_UNIT: ''
  goal-state:
    relations:
      in:
        a:
          since: <time>
          status: joined
        a/0:
          since: <time>
          status: active
        a/1:
          since: <time>
          status: active
    units:
      b/0:
        since: <time>
        status: active
      b/1:
        since: <time>
        status: active
  relation-get -r in:2 --app - a: {}
  relation-get -r in:2 --app - b: {}
  relation-ids in:
  - in:2
  relation-list -r in:2: []
relate the applications | b/0 | 2 in-relation-joined:
  $JUJU_DISPATCH_PATH: hooks/in-relation-joined
  $JUJU_HOOK_NAME: in-relation-joined
  $JUJU_REMOTE_UNIT: a/0
  relation-list -r in:2: <by chance>
relate the applications | b/0 | 3 in-relation-changed:
  $JUJU_DISPATCH_PATH: hooks/in-relation-changed
  $JUJU_HOOK_NAME: in-relation-changed
relate the applications | b/0 | 4 in-relation-joined:
  $JUJU_DISPATCH_PATH: hooks/in-relation-joined
  $JUJU_HOOK_NAME: in-relation-joined
  $JUJU_REMOTE_UNIT: a/1
relate the applications | b/0 | 5 in-relation-changed:
  $JUJU_DISPATCH_PATH: hooks/in-relation-changed
  $JUJU_HOOK_NAME: in-relation-changed
relate the applications | b/1 | 1 in-relation-created:
  $JUJU_DISPATCH_PATH: hooks/in-relation-created
  $JUJU_HOOK_NAME: in-relation-created
  $JUJU_RELATION: in
  $JUJU_RELATION_ID: in:2
  $JUJU_REMOTE_APP: a
  $JUJU_REMOTE_UNIT: ''
  goal-state:
    relations:
      in:
        a:
          since: <time>
          status: joined
        a/0:
          since: <time>
          status: active
        a/1:
          since: <time>
          status: active
    units:
      b/0:
        since: <time>
        status: active
      b/1:
        since: <time>
        status: active
  relation-get -r in:2 --app - a: {}
  relation-get -r in:2 --app - b: 'exit 1: ERROR permission denied'
  relation-ids in:
  - in:2
  relation-list -r in:2: []
relate the applications | b/1 | 2 in-relation-joined:
  $JUJU_DISPATCH_PATH: hooks/in-relation-joined
  $JUJU_HOOK_NAME: in-relation-joined
  $JUJU_REMOTE_UNIT: a/0
  relation-list -r in:2: <by chance>
relate the applications | b/1 | 3 in-relation-changed:
  $JUJU_DISPATCH_PATH: hooks/in-relation-changed
  $JUJU_HOOK_NAME: in-relation-changed
relate the applications | b/1 | 4 in-relation-joined:
  $JUJU_DISPATCH_PATH: hooks/in-relation-joined
  $JUJU_HOOK_NAME: in-relation-joined
  $JUJU_REMOTE_UNIT: a/1
relate the applications | b/1 | 5 in-relation-changed:
  $JUJU_DISPATCH_PATH: hooks/in-relation-changed
  $JUJU_HOOK_NAME: in-relation-changed
relate the applications | status:
  a/0: active, idle, leader
  a/1: active, idle
  b/0: active, idle, leader
  b/1: active, idle
the leader grants a secret, and writes its id | juju:
  exec --unit a/0: succeeds
the leader grants a secret, and writes its id | a/0 | 1 juju exec:
  $APT_LISTCHANGES_FRONTEND: none
  $CHARM_DIR: /var/lib/juju/agents/unit-a-0/charm
  $CLOUD_API_VERSION: ''
  $DEBIAN_FRONTEND: noninteractive
  $JUJU_ACTION_NAME: juju-exec
  $JUJU_ACTION_TAG: <set>
  $JUJU_ACTION_UUID: <set>
  $JUJU_AGENT_SOCKET_ADDRESS: <set>
  $JUJU_AGENT_SOCKET_NETWORK: unix
  $JUJU_API_ADDRESSES: <address>:17070
  $JUJU_AVAILABILITY_ZONE: <set>
  $JUJU_CHARM_DIR: /var/lib/juju/agents/unit-a-0/charm
  $JUJU_CHARM_FTP_PROXY: ''
  $JUJU_CHARM_HTTPS_PROXY: ''
  $JUJU_CHARM_HTTP_PROXY: ''
  $JUJU_CHARM_NO_PROXY: 127.0.0.1,localhost,::1
  $JUJU_CONTEXT_ID: <set>
  $JUJU_HOOK_NAME: ''
  $JUJU_MACHINE_ID: '0'
  $JUJU_MODEL_NAME: <model>
  $JUJU_MODEL_UUID: <uuid>
  $JUJU_PRINCIPAL_UNIT: ''
  $JUJU_SLA: unsupported
  $JUJU_UNIT_NAME: a/0
  $JUJU_VERSION: 3.6.<patch>
  $LANG: C.UTF-8
  $PATH: <set>
  $TERM: tmux-256color
  relation-set -r $(relation-ids out) --app secret=secret:$(secret-info-get --label shared | head -n 1 | tr -d :): ''
  secret-grant $(secret-info-get --label shared | head -n 1 | tr -d :) -r $(relation-ids out): ''
the leader grants a secret, and writes its id | b/0 | 1 in-relation-changed:
  $JUJU_REMOTE_UNIT: ''
  relation-get -r in:2 --app - a:
    secret: secret:<secret>
  relation-list -r in:2:
  - a/0
  - a/1
the leader grants a secret, and writes its id | b/1 | 1 in-relation-changed:
  $JUJU_REMOTE_UNIT: ''
  relation-get -r in:2 --app - a:
    secret: secret:<secret>
  relation-list -r in:2:
  - a/0
  - a/1
the leader grants a secret, and writes its id | status:
  a/0: active, idle, leader
  a/1: active, idle
  b/0: active, idle, leader
  b/1: active, idle
the secret gets a new revision | juju:
  exec --unit a/0: succeeds
  exec --unit b/0: succeeds
the secret gets a new revision | a/0 | 1 juju exec:
  $APT_LISTCHANGES_FRONTEND: none
  $CHARM_DIR: /var/lib/juju/agents/unit-a-0/charm
  $CLOUD_API_VERSION: ''
  $DEBIAN_FRONTEND: noninteractive
  $JUJU_ACTION_NAME: juju-exec
  $JUJU_ACTION_TAG: <set>
  $JUJU_ACTION_UUID: <set>
  $JUJU_AGENT_SOCKET_ADDRESS: <set>
  $JUJU_AGENT_SOCKET_NETWORK: unix
  $JUJU_API_ADDRESSES: <address>:17070
  $JUJU_AVAILABILITY_ZONE: <set>
  $JUJU_CHARM_DIR: /var/lib/juju/agents/unit-a-0/charm
  $JUJU_CHARM_FTP_PROXY: ''
  $JUJU_CHARM_HTTPS_PROXY: ''
  $JUJU_CHARM_HTTP_PROXY: ''
  $JUJU_CHARM_NO_PROXY: 127.0.0.1,localhost,::1
  $JUJU_CONTEXT_ID: <set>
  $JUJU_HOOK_NAME: ''
  $JUJU_MACHINE_ID: '0'
  $JUJU_MODEL_NAME: <model>
  $JUJU_MODEL_UUID: <uuid>
  $JUJU_PRINCIPAL_UNIT: ''
  $JUJU_SLA: unsupported
  $JUJU_UNIT_NAME: a/0
  $JUJU_VERSION: 3.6.<patch>
  $LANG: C.UTF-8
  $PATH: <set>
  $TERM: tmux-256color
  secret-set $(secret-info-get --label shared | head -n 1 | tr -d :) word=second: ''
the secret gets a new revision | a/0 | 2 secret-changed:
  $JUJU_DISPATCH_PATH: hooks/secret-changed
  $JUJU_HOOK_NAME: secret-changed
  $JUJU_RELATION: <absent>
  $JUJU_RELATION_ID: <absent>
  $JUJU_REMOTE_APP: <absent>
  $JUJU_REMOTE_UNIT: <absent>
  $JUJU_SECRET_ID: secret:<secret>
  $JUJU_SECRET_LABEL: shared
  relation-get -r out:2 --app - a:
    secret: secret:<secret>
  relation-list -r out:2:
  - b/0
  - b/1
the secret gets a new revision | a/1 | 1 secret-changed:
  $JUJU_DISPATCH_PATH: hooks/secret-changed
  $JUJU_HOOK_NAME: secret-changed
  $JUJU_RELATION: <absent>
  $JUJU_RELATION_ID: <absent>
  $JUJU_REMOTE_APP: <absent>
  $JUJU_REMOTE_UNIT: <absent>
  $JUJU_SECRET_ID: secret:<secret>
  $JUJU_SECRET_LABEL: shared
  relation-list -r out:2:
  - b/0
  - b/1
the secret gets a new revision | b/0 | 1 juju exec:
  $APT_LISTCHANGES_FRONTEND: none
  $CHARM_DIR: /var/lib/juju/agents/unit-b-0/charm
  $CLOUD_API_VERSION: ''
  $DEBIAN_FRONTEND: noninteractive
  $JUJU_ACTION_NAME: juju-exec
  $JUJU_ACTION_TAG: <set>
  $JUJU_ACTION_UUID: <set>
  $JUJU_AGENT_SOCKET_ADDRESS: <set>
  $JUJU_AGENT_SOCKET_NETWORK: unix
  $JUJU_API_ADDRESSES: <address>:17070
  $JUJU_AVAILABILITY_ZONE: <set>
  $JUJU_CHARM_DIR: /var/lib/juju/agents/unit-b-0/charm
  $JUJU_CHARM_FTP_PROXY: ''
  $JUJU_CHARM_HTTPS_PROXY: ''
  $JUJU_CHARM_HTTP_PROXY: ''
  $JUJU_CHARM_NO_PROXY: 127.0.0.1,localhost,::1
  $JUJU_CONTEXT_ID: <set>
  $JUJU_HOOK_NAME: ''
  $JUJU_MACHINE_ID: '1'
  $JUJU_MODEL_NAME: <model>
  $JUJU_MODEL_UUID: <uuid>
  $JUJU_PRINCIPAL_UNIT: ''
  $JUJU_SLA: unsupported
  $JUJU_UNIT_NAME: b/0
  $JUJU_VERSION: 3.6.<patch>
  $LANG: C.UTF-8
  $PATH: <set>
  $TERM: tmux-256color
  secret-get $(relation-get -r $(relation-ids in) --app secret a) --label theirs --format=json:
    word: first
the secret gets a new revision | b/0 | 2 secret-changed:
  $JUJU_DISPATCH_PATH: hooks/secret-changed
  $JUJU_HOOK_NAME: secret-changed
  $JUJU_RELATION: <absent>
  $JUJU_RELATION_ID: <absent>
  $JUJU_REMOTE_APP: <absent>
  $JUJU_REMOTE_UNIT: <absent>
  $JUJU_SECRET_ID: secret:<secret>
  $JUJU_SECRET_LABEL: theirs
the secret gets a new revision | status:
  a/0: active, idle, leader
  a/1: active, idle
  b/0: active, idle, leader
  b/1: active, idle
all readers take the new revision | juju:
  exec --unit a/0: succeeds
  exec --unit a/1: succeeds
  exec --unit b/0: succeeds
all readers take the new revision | a/0 | 1 juju exec:
  $APT_LISTCHANGES_FRONTEND: none
  $CHARM_DIR: /var/lib/juju/agents/unit-a-0/charm
  $CLOUD_API_VERSION: ''
  $DEBIAN_FRONTEND: noninteractive
  $JUJU_ACTION_NAME: juju-exec
  $JUJU_ACTION_TAG: <set>
  $JUJU_ACTION_UUID: <set>
  $JUJU_AGENT_SOCKET_ADDRESS: <set>
  $JUJU_AGENT_SOCKET_NETWORK: unix
  $JUJU_API_ADDRESSES: <address>:17070
  $JUJU_AVAILABILITY_ZONE: <set>
  $JUJU_CHARM_DIR: /var/lib/juju/agents/unit-a-0/charm
  $JUJU_CHARM_FTP_PROXY: ''
  $JUJU_CHARM_HTTPS_PROXY: ''
  $JUJU_CHARM_HTTP_PROXY: ''
  $JUJU_CHARM_NO_PROXY: 127.0.0.1,localhost,::1
  $JUJU_CONTEXT_ID: <set>
  $JUJU_HOOK_NAME: ''
  $JUJU_MACHINE_ID: '0'
  $JUJU_MODEL_NAME: <model>
  $JUJU_MODEL_UUID: <uuid>
  $JUJU_PRINCIPAL_UNIT: ''
  $JUJU_SLA: unsupported
  $JUJU_UNIT_NAME: a/0
  $JUJU_VERSION: 3.6.<patch>
  $LANG: C.UTF-8
  $PATH: <set>
  $TERM: tmux-256color
  secret-get --label shared --format=json:
    word: first
  secret-get --label shared --format=json --peek:
    word: second
  secret-get --label shared --format=json --refresh:
    word: second
all readers take the new revision | a/0 | 2 secret-remove:
  $JUJU_DISPATCH_PATH: hooks/secret-remove
  $JUJU_HOOK_NAME: secret-remove
  $JUJU_SECRET_REVISION: '1'
  secret-get --label shared:
    word: second
all readers take the new revision | a/1 | 1 juju exec:
  $APT_LISTCHANGES_FRONTEND: none
  $CHARM_DIR: /var/lib/juju/agents/unit-a-1/charm
  $CLOUD_API_VERSION: ''
  $DEBIAN_FRONTEND: noninteractive
  $JUJU_ACTION_NAME: juju-exec
  $JUJU_ACTION_TAG: <set>
  $JUJU_ACTION_UUID: <set>
  $JUJU_AGENT_SOCKET_ADDRESS: <set>
  $JUJU_AGENT_SOCKET_NETWORK: unix
  $JUJU_API_ADDRESSES: <address>:17070
  $JUJU_AVAILABILITY_ZONE: <set>
  $JUJU_CHARM_DIR: /var/lib/juju/agents/unit-a-1/charm
  $JUJU_CHARM_FTP_PROXY: ''
  $JUJU_CHARM_HTTPS_PROXY: ''
  $JUJU_CHARM_HTTP_PROXY: ''
  $JUJU_CHARM_NO_PROXY: 127.0.0.1,localhost,::1
  $JUJU_CONTEXT_ID: <set>
  $JUJU_HOOK_NAME: ''
  $JUJU_MACHINE_ID: '2'
  $JUJU_MODEL_NAME: <model>
  $JUJU_MODEL_UUID: <uuid>
  $JUJU_PRINCIPAL_UNIT: ''
  $JUJU_SLA: unsupported
  $JUJU_UNIT_NAME: a/1
  $JUJU_VERSION: 3.6.<patch>
  $LANG: C.UTF-8
  $PATH: <set>
  $TERM: tmux-256color
  secret-get --label shared --format=json:
    word: first
  secret-get --label shared --format=json --peek:
    word: second
  secret-get --label shared --format=json --refresh:
    word: second
all readers take the new revision | b/0 | 1 juju exec:
  $APT_LISTCHANGES_FRONTEND: none
  $CHARM_DIR: /var/lib/juju/agents/unit-b-0/charm
  $CLOUD_API_VERSION: ''
  $DEBIAN_FRONTEND: noninteractive
  $JUJU_ACTION_NAME: juju-exec
  $JUJU_ACTION_TAG: <set>
  $JUJU_ACTION_UUID: <set>
  $JUJU_AGENT_SOCKET_ADDRESS: <set>
  $JUJU_AGENT_SOCKET_NETWORK: unix
  $JUJU_API_ADDRESSES: <address>:17070
  $JUJU_AVAILABILITY_ZONE: <set>
  $JUJU_CHARM_DIR: /var/lib/juju/agents/unit-b-0/charm
  $JUJU_CHARM_FTP_PROXY: ''
  $JUJU_CHARM_HTTPS_PROXY: ''
  $JUJU_CHARM_HTTP_PROXY: ''
  $JUJU_CHARM_NO_PROXY: 127.0.0.1,localhost,::1
  $JUJU_CONTEXT_ID: <set>
  $JUJU_HOOK_NAME: ''
  $JUJU_MACHINE_ID: '1'
  $JUJU_MODEL_NAME: <model>
  $JUJU_MODEL_UUID: <uuid>
  $JUJU_PRINCIPAL_UNIT: ''
  $JUJU_SLA: unsupported
  $JUJU_UNIT_NAME: b/0
  $JUJU_VERSION: 3.6.<patch>
  $LANG: C.UTF-8
  $PATH: <set>
  $TERM: tmux-256color
  secret-get --label theirs --format=json:
    word: first
  secret-get --label theirs --format=json --peek:
    word: second
  secret-get --label theirs --format=json --refresh:
    word: second
all readers take the new revision | status:
  a/0: active, idle, leader
  a/1: active, idle
  b/0: active, idle, leader
  b/1: active, idle
the user gives a secret to an application | juju:
  add-secret token word=first --info 'A token.': succeeds
  config b token=secret:<secret>: succeeds
the user gives a secret to an application | b/0 | 1 config-changed:
  $JUJU_DISPATCH_PATH: hooks/config-changed
  $JUJU_HOOK_NAME: config-changed
  $JUJU_SECRET_ID: <absent>
  $JUJU_SECRET_LABEL: <absent>
  config-get:
    token: secret:<secret>
    word: two
the user gives a secret to an application | b/1 | 1 config-changed:
  $JUJU_DISPATCH_PATH: hooks/config-changed
  $JUJU_HOOK_NAME: config-changed
  $JUJU_RELATION: <absent>
  $JUJU_RELATION_ID: <absent>
  $JUJU_REMOTE_APP: <absent>
  $JUJU_REMOTE_UNIT: <absent>
  config-get:
    token: secret:<secret>
    word: two
the user gives a secret to an application | status:
  a/0: active, idle, leader
  a/1: active, idle
  b/0: active, idle, leader
  b/1: active, idle
the user grants the secret, and changes it | juju:
  exec --unit b/1: succeeds
  grant-secret token b: succeeds
  update-secret token word=second: succeeds
the user grants the secret, and changes it | b/1 | 1 juju exec:
  $APT_LISTCHANGES_FRONTEND: none
  $CHARM_DIR: /var/lib/juju/agents/unit-b-1/charm
  $CLOUD_API_VERSION: ''
  $DEBIAN_FRONTEND: noninteractive
  $JUJU_ACTION_NAME: juju-exec
  $JUJU_ACTION_TAG: <set>
  $JUJU_ACTION_UUID: <set>
  $JUJU_AGENT_SOCKET_ADDRESS: <set>
  $JUJU_AGENT_SOCKET_NETWORK: unix
  $JUJU_API_ADDRESSES: <address>:17070
  $JUJU_AVAILABILITY_ZONE: <set>
  $JUJU_CHARM_DIR: /var/lib/juju/agents/unit-b-1/charm
  $JUJU_CHARM_FTP_PROXY: ''
  $JUJU_CHARM_HTTPS_PROXY: ''
  $JUJU_CHARM_HTTP_PROXY: ''
  $JUJU_CHARM_NO_PROXY: 127.0.0.1,localhost,::1
  $JUJU_CONTEXT_ID: <set>
  $JUJU_HOOK_NAME: ''
  $JUJU_MACHINE_ID: '3'
  $JUJU_MODEL_NAME: <model>
  $JUJU_MODEL_UUID: <uuid>
  $JUJU_PRINCIPAL_UNIT: ''
  $JUJU_SLA: unsupported
  $JUJU_UNIT_NAME: b/1
  $JUJU_VERSION: 3.6.<patch>
  $LANG: C.UTF-8
  $PATH: <set>
  $TERM: tmux-256color
  secret-get $(config-get token) --format=json: 'exit 1: ERROR permission denied'
the user grants the secret, and changes it | b/1 | 2 juju exec:
  $APT_LISTCHANGES_FRONTEND: none
  $CHARM_DIR: /var/lib/juju/agents/unit-b-1/charm
  $CLOUD_API_VERSION: ''
  $DEBIAN_FRONTEND: noninteractive
  $JUJU_ACTION_NAME: juju-exec
  $JUJU_ACTION_TAG: <set>
  $JUJU_ACTION_UUID: <set>
  $JUJU_AGENT_SOCKET_ADDRESS: <set>
  $JUJU_AGENT_SOCKET_NETWORK: unix
  $JUJU_API_ADDRESSES: <address>:17070
  $JUJU_AVAILABILITY_ZONE: <set>
  $JUJU_CHARM_DIR: /var/lib/juju/agents/unit-b-1/charm
  $JUJU_CHARM_FTP_PROXY: ''
  $JUJU_CHARM_HTTPS_PROXY: ''
  $JUJU_CHARM_HTTP_PROXY: ''
  $JUJU_CHARM_NO_PROXY: 127.0.0.1,localhost,::1
  $JUJU_CONTEXT_ID: <set>
  $JUJU_HOOK_NAME: ''
  $JUJU_MACHINE_ID: '3'
  $JUJU_MODEL_NAME: <model>
  $JUJU_MODEL_UUID: <uuid>
  $JUJU_PRINCIPAL_UNIT: ''
  $JUJU_SLA: unsupported
  $JUJU_UNIT_NAME: b/1
  $JUJU_VERSION: 3.6.<patch>
  $LANG: C.UTF-8
  $PATH: <set>
  $TERM: tmux-256color
  secret-get $(config-get token) word: 'first

    '
  secret-info-get $(config-get token): 'exit 1: ERROR secret "<secret>" not found'
the user grants the secret, and changes it | b/1 | 3 secret-changed:
  $JUJU_DISPATCH_PATH: hooks/secret-changed
  $JUJU_HOOK_NAME: secret-changed
  $JUJU_SECRET_ID: secret:<secret>
  $JUJU_SECRET_LABEL: ''
the user grants the secret, and changes it | status:
  a/0: active, idle, leader
  a/1: active, idle
  b/0: active, idle, leader
  b/1: active, idle
the user looks at the secret | juju:
  secrets --owner application-b --format json:
    <secret>:
      created: <time>
      label: shared
      owner: b
      revision: 1
      updated: <time>
  show-secret token --reveal --format json:
    <secret>:
      access:
      - role: view
        scope: model-<uuid>
        target: application-b
      checksum: b4a5e2721c3ce4c4f497e682ce4fccadd28995cc998f7875e6ebe4701253b5e6
      content:
        Data:
          word: second
      created: <time>
      description: A token.
      name: token
      owner: <model>
      revision: 2
      updated: <time>
  show-secret token --revisions --format json:
    <secret>:
      access:
      - role: view
        scope: model-<uuid>
        target: application-b
      created: <time>
      description: A token.
      name: token
      owner: <model>
      revision: 2
      revisions:
      - backend: internal
        created: <time>
        revision: 1
        updated: <time>
      - backend: internal
        created: <time>
        revision: 2
        updated: <time>
      updated: <time>
the user looks at the secret | status:
  a/0: active, idle, leader
  a/1: active, idle
  b/0: active, idle, leader
  b/1: active, idle
detach a storage | juju:
  detach-storage data/1: succeeds
detach a storage | a/1 | 1 data-storage-detaching:
  $JUJU_DISPATCH_PATH: hooks/data-storage-detaching
  $JUJU_HOOK_NAME: data-storage-detaching
  $JUJU_SECRET_ID: <absent>
  $JUJU_SECRET_LABEL: <absent>
  $JUJU_STORAGE_ID: data/1
  $JUJU_STORAGE_KIND: filesystem
  $JUJU_STORAGE_LOCATION: /var/lib/juju/storage/data/1
  secret-get --label shared:
    word: second
detach a storage | status:
  a/0: active, idle, leader
  a/1: blocked held in data-storage-detaching, executing running data-storage-detaching hook
  b/0: active, idle, leader
  b/1: active, idle
storage-detaching ends | status:
  a/0: active, idle, leader
  a/1: active, idle
  b/0: active, idle, leader
  b/1: active, idle
attach the storage again | juju:
  attach-storage a/1 data/1: succeeds
attach the storage again | a/1 | 1 data-storage-attached:
  $JUJU_DISPATCH_PATH: hooks/data-storage-attached
  $JUJU_HOOK_NAME: data-storage-attached
attach the storage again | status:
  a/0: active, idle, leader
  a/1: active, idle
  b/0: active, idle, leader
  b/1: active, idle
refresh | juju:
  refresh a --path second.charm: succeeds
  refresh b --path resource.charm: fails
refresh | a/0 | 1 upgrade-charm:
  $JUJU_DISPATCH_PATH: hooks/upgrade-charm
  $JUJU_HOOK_NAME: upgrade-charm
  $JUJU_SECRET_ID: <absent>
  $JUJU_SECRET_LABEL: <absent>
  $JUJU_SECRET_REVISION: <absent>
refresh | a/0 | 2 config-changed:
  $JUJU_DISPATCH_PATH: hooks/config-changed
  $JUJU_HOOK_NAME: config-changed
refresh | a/1 | 1 upgrade-charm:
  $JUJU_DISPATCH_PATH: hooks/upgrade-charm
  $JUJU_HOOK_NAME: upgrade-charm
  $JUJU_STORAGE_ID: <absent>
  $JUJU_STORAGE_KIND: <absent>
  $JUJU_STORAGE_LOCATION: <absent>
refresh | a/1 | 2 config-changed:
  $JUJU_DISPATCH_PATH: hooks/config-changed
  $JUJU_HOOK_NAME: config-changed
refresh | a/1 | 3 leader-settings-changed:
  $JUJU_DISPATCH_PATH: hooks/leader-settings-changed
  $JUJU_HOOK_NAME: leader-settings-changed
refresh | status:
  a/0: active, idle, leader
  a/1: active, idle
  b/0: active, idle, leader
  b/1: active, idle
refresh to a charm with a new binding | juju:
  refresh b --path binding.charm: succeeds
refresh to a charm with a new binding | b/0 | 1 upgrade-charm:
  $JUJU_DISPATCH_PATH: hooks/upgrade-charm
  $JUJU_HOOK_NAME: upgrade-charm
refresh to a charm with a new binding | b/0 | 2 config-changed:
  $JUJU_DISPATCH_PATH: hooks/config-changed
  $JUJU_HOOK_NAME: config-changed
refresh to a charm with a new binding | b/1 | 1 upgrade-charm:
  $JUJU_DISPATCH_PATH: hooks/upgrade-charm
  $JUJU_HOOK_NAME: upgrade-charm
  $JUJU_SECRET_ID: <absent>
  $JUJU_SECRET_LABEL: <absent>
refresh to a charm with a new binding | b/1 | 2 config-changed:
  $JUJU_DISPATCH_PATH: hooks/config-changed
  $JUJU_HOOK_NAME: config-changed
refresh to a charm with a new binding | b/1 | 3 leader-settings-changed:
  $JUJU_DISPATCH_PATH: hooks/leader-settings-changed
  $JUJU_HOOK_NAME: leader-settings-changed
refresh to a charm with a new binding | status:
  a/0: active, idle, leader
  a/1: active, idle
  b/0: active, idle, leader
  b/1: active, idle
refresh to a charm with a new relation | juju:
  refresh a --path relation.charm: succeeds
refresh to a charm with a new relation | a/0 | 1 upgrade-charm:
  $JUJU_DISPATCH_PATH: hooks/upgrade-charm
  $JUJU_HOOK_NAME: upgrade-charm
refresh to a charm with a new relation | a/0 | 2 config-changed:
  $JUJU_DISPATCH_PATH: hooks/config-changed
  $JUJU_HOOK_NAME: config-changed
refresh to a charm with a new relation | a/1 | 1 upgrade-charm:
  $JUJU_DISPATCH_PATH: hooks/upgrade-charm
  $JUJU_HOOK_NAME: upgrade-charm
refresh to a charm with a new relation | a/1 | 2 config-changed:
  $JUJU_DISPATCH_PATH: hooks/config-changed
  $JUJU_HOOK_NAME: config-changed
refresh to a charm with a new relation | a/1 | 3 leader-settings-changed:
  $JUJU_DISPATCH_PATH: hooks/leader-settings-changed
  $JUJU_HOOK_NAME: leader-settings-changed
refresh to a charm with a new relation | status:
  a/0: active, idle, leader
  a/1: active, idle
  b/0: active, idle, leader
  b/1: active, idle
remove a follower that has a peer and a relation | juju:
  remove-unit --no-prompt b/1: succeeds
remove a follower that has a peer and a relation | a/0 | 1 out-relation-departed:
  $JUJU_DEPARTING_UNIT: b/1
  $JUJU_DISPATCH_PATH: hooks/out-relation-departed
  $JUJU_HOOK_NAME: out-relation-departed
  $JUJU_RELATION: out
  $JUJU_RELATION_ID: out:2
  $JUJU_REMOTE_APP: b
  $JUJU_REMOTE_UNIT: b/1
  goal-state:
    relations:
      out:
        b:
          since: <time>
          status: joined
        b/0:
          since: <time>
          status: active
        b/1:
          since: <time>
          status: dying
    units:
      a/0:
        since: <time>
        status: active
      a/1:
        since: <time>
        status: active
  relation-list -r out:2:
  - b/0
remove a follower that has a peer and a relation | a/1 | 1 out-relation-departed:
  $JUJU_DEPARTING_UNIT: b/1
  $JUJU_DISPATCH_PATH: hooks/out-relation-departed
  $JUJU_HOOK_NAME: out-relation-departed
  $JUJU_RELATION: out
  $JUJU_RELATION_ID: out:2
  $JUJU_REMOTE_APP: b
  $JUJU_REMOTE_UNIT: b/1
  goal-state:
    relations:
      out:
        b:
          since: <time>
          status: joined
        b/0:
          since: <time>
          status: active
        b/1:
          since: <time>
          status: dying
    units:
      a/0:
        since: <time>
        status: active
      a/1:
        since: <time>
        status: active
  relation-list -r out:2:
  - b/0
remove a follower that has a peer and a relation | b/0 | 1 peers-relation-departed:
  $JUJU_DEPARTING_UNIT: b/1
  $JUJU_DISPATCH_PATH: hooks/peers-relation-departed
  $JUJU_HOOK_NAME: peers-relation-departed
  $JUJU_RELATION: peers
  $JUJU_RELATION_ID: peers:1
  $JUJU_REMOTE_APP: b
  $JUJU_REMOTE_UNIT: b/1
  goal-state:
    relations:
      in:
        a:
          since: <time>
          status: joined
        a/0:
          since: <time>
          status: active
        a/1:
          since: <time>
          status: active
    units:
      b/0:
        since: <time>
        status: active
      b/1:
        since: <time>
        status: dying
  relation-list -r peers:1: []
remove a follower that has a peer and a relation | b/1 | 1 in-relation-departed:
  $JUJU_DEPARTING_UNIT: b/1
  $JUJU_DISPATCH_PATH: hooks/in-relation-departed
  $JUJU_HOOK_NAME: in-relation-departed
  $JUJU_RELATION: in
  $JUJU_RELATION_ID: in:2
  $JUJU_REMOTE_APP: a
  $JUJU_REMOTE_UNIT: a/0
  goal-state:
    relations:
      in:
        a:
          since: <time>
          status: joined
        a/0:
          since: <time>
          status: active
        a/1:
          since: <time>
          status: active
    units:
      b/0:
        since: <time>
        status: active
      b/1:
        since: <time>
        status: dying
  relation-list -r in:2:
  - a/1
remove a follower that has a peer and a relation | b/1 | 2 in-relation-departed:
  $JUJU_REMOTE_UNIT: a/1
  relation-list -r in:2: []
remove a follower that has a peer and a relation | b/1 | 3 in-relation-broken:
  $JUJU_DEPARTING_UNIT: <absent>
  $JUJU_DISPATCH_PATH: hooks/in-relation-broken
  $JUJU_HOOK_NAME: in-relation-broken
  $JUJU_REMOTE_UNIT: ''
remove a follower that has a peer and a relation | b/1 | 4 peers-relation-departed:
  $JUJU_DEPARTING_UNIT: b/1
  $JUJU_DISPATCH_PATH: hooks/peers-relation-departed
  $JUJU_HOOK_NAME: peers-relation-departed
  $JUJU_RELATION: peers
  $JUJU_RELATION_ID: peers:1
  $JUJU_REMOTE_APP: b
  $JUJU_REMOTE_UNIT: b/0
  relation-get -r in:2 --app - a: <absent>
  relation-get -r in:2 --app - b: <absent>
  relation-ids in: []
  relation-list -r in:2: <absent>
  relation-list -r peers:1: []
remove a follower that has a peer and a relation | b/1 | 5 stop:
  $JUJU_DEPARTING_UNIT: <absent>
  $JUJU_DISPATCH_PATH: hooks/stop
  $JUJU_HOOK_NAME: stop
  $JUJU_RELATION: <absent>
  $JUJU_RELATION_ID: <absent>
  $JUJU_REMOTE_APP: <absent>
  $JUJU_REMOTE_UNIT: <absent>
  status-get --include-data:
    message: stopping charm software
    status: maintenance
    status-data: {}
remove a follower that has a peer and a relation | status:
  a/0: active, idle, leader
  a/1: active, idle
  b/0: active, idle, leader
  b/1: blocked held in stop, executing running stop hook
the follower's stop ends | b/1 | 1 remove:
  $JUJU_DISPATCH_PATH: hooks/remove
  $JUJU_HOOK_NAME: remove
  status-get --include-data:
    message: cleaning up prior to charm deletion
    status: maintenance
    status-data: {}
the follower's stop ends | status:
  a/0: active, idle, leader
  a/1: active, idle
  b/0: active, idle, leader
  b/1: blocked held in remove, executing running remove hook
the follower's remove ends | status:
  a/0: active, idle, leader
  a/1: active, idle
  b/0: active, idle, leader
remove the relation | juju:
  remove-relation a:out b:in: succeeds
remove the relation | a/0 | 1 out-relation-departed:
  $JUJU_DEPARTING_UNIT: b/0
  $JUJU_REMOTE_UNIT: b/0
  goal-state:
    relations:
      out:
        b:
          since: <time>
          status: joined
        b/0:
          since: <time>
          status: active
    units:
      a/0:
        since: <time>
        status: active
      a/1:
        since: <time>
        status: active
  relation-list -r out:2: []
remove the relation | a/0 | 2 out-relation-broken:
  $JUJU_DEPARTING_UNIT: <absent>
  $JUJU_DISPATCH_PATH: hooks/out-relation-broken
  $JUJU_HOOK_NAME: out-relation-broken
  $JUJU_REMOTE_UNIT: ''
remove the relation | a/1 | 1 out-relation-departed:
  $JUJU_DEPARTING_UNIT: b/0
  $JUJU_REMOTE_UNIT: b/0
  goal-state:
    relations:
      out:
        b:
          since: <time>
          status: joined
        b/0:
          since: <time>
          status: active
    units:
      a/0:
        since: <time>
        status: active
      a/1:
        since: <time>
        status: active
  relation-list -r out:2: []
remove the relation | a/1 | 2 out-relation-broken:
  $JUJU_DEPARTING_UNIT: <absent>
  $JUJU_DISPATCH_PATH: hooks/out-relation-broken
  $JUJU_HOOK_NAME: out-relation-broken
  $JUJU_REMOTE_UNIT: ''
remove the relation | b/0 | 1 in-relation-departed:
  $JUJU_DEPARTING_UNIT: a/0
  $JUJU_DISPATCH_PATH: hooks/in-relation-departed
  $JUJU_HOOK_NAME: in-relation-departed
  $JUJU_RELATION: in
  $JUJU_RELATION_ID: in:2
  $JUJU_REMOTE_APP: a
  $JUJU_REMOTE_UNIT: a/0
  goal-state:
    relations:
      in:
        a:
          since: <time>
          status: joined
        a/0:
          since: <time>
          status: active
        a/1:
          since: <time>
          status: active
    units:
      b/0:
        since: <time>
        status: active
  relation-list -r in:2:
  - a/1
remove the relation | b/0 | 2 in-relation-departed:
  $JUJU_DEPARTING_UNIT: a/1
  $JUJU_REMOTE_UNIT: a/1
  relation-list -r in:2: []
remove the relation | b/0 | 3 in-relation-broken:
  $JUJU_DEPARTING_UNIT: <absent>
  $JUJU_DISPATCH_PATH: hooks/in-relation-broken
  $JUJU_HOOK_NAME: in-relation-broken
  $JUJU_REMOTE_UNIT: ''
remove the relation | status:
  a/0: active, idle, leader
  a/1: active, idle
  b/0: active, idle, leader
remove a leader that has a peer and a storage | juju:
  remove-unit --no-prompt a/0: succeeds
remove a leader that has a peer and a storage | a/0 | 1 data-storage-detaching:
  $JUJU_DISPATCH_PATH: hooks/data-storage-detaching
  $JUJU_HOOK_NAME: data-storage-detaching
  $JUJU_RELATION: <absent>
  $JUJU_RELATION_ID: <absent>
  $JUJU_REMOTE_APP: <absent>
  $JUJU_REMOTE_UNIT: <absent>
  $JUJU_STORAGE_ID: data/0
  $JUJU_STORAGE_KIND: filesystem
  $JUJU_STORAGE_LOCATION: /var/lib/juju/storage/data/0
  goal-state:
    relations: {}
    units:
      a/0:
        since: <time>
        status: dying
      a/1:
        since: <time>
        status: active
  relation-get -r out:2 --app - a: <absent>
  relation-get -r out:2 --app - b: <absent>
  relation-ids out: []
  relation-list -r out:2: <absent>
remove a leader that has a peer and a storage | a/1 | 1 peers-relation-departed:
  $JUJU_DEPARTING_UNIT: a/0
  $JUJU_DISPATCH_PATH: hooks/peers-relation-departed
  $JUJU_HOOK_NAME: peers-relation-departed
  $JUJU_RELATION: peers
  $JUJU_RELATION_ID: peers:0
  $JUJU_REMOTE_APP: a
  $JUJU_REMOTE_UNIT: a/0
  goal-state:
    relations: {}
    units:
      a/0:
        since: <time>
        status: dying
      a/1:
        since: <time>
        status: active
  relation-get -r out:2 --app - a: <absent>
  relation-get -r out:2 --app - b: <absent>
  relation-ids out: []
  relation-list -r out:2: <absent>
  relation-list -r peers:0: []
remove a leader that has a peer and a storage | status:
  a/0: blocked held in data-storage-detaching, executing running data-storage-detaching hook, leader
  a/1: active, idle
  b/0: active, idle, leader
the leader's storage-detaching ends | a/0 | 1 peers-relation-departed:
  $JUJU_DEPARTING_UNIT: a/0
  $JUJU_DISPATCH_PATH: hooks/peers-relation-departed
  $JUJU_HOOK_NAME: peers-relation-departed
  $JUJU_RELATION: peers
  $JUJU_RELATION_ID: peers:0
  $JUJU_REMOTE_APP: a
  $JUJU_REMOTE_UNIT: a/1
  $JUJU_STORAGE_ID: <absent>
  $JUJU_STORAGE_KIND: <absent>
  $JUJU_STORAGE_LOCATION: <absent>
  relation-list -r peers:0: []
  storage-get -s data/0: <absent>
  storage-list: []
the leader's storage-detaching ends | a/0 | 2 stop:
  $JUJU_DEPARTING_UNIT: <absent>
  $JUJU_DISPATCH_PATH: hooks/stop
  $JUJU_HOOK_NAME: stop
  $JUJU_RELATION: <absent>
  $JUJU_RELATION_ID: <absent>
  $JUJU_REMOTE_APP: <absent>
  $JUJU_REMOTE_UNIT: <absent>
  status-get --include-data:
    message: stopping charm software
    status: maintenance
    status-data: {}
the leader's storage-detaching ends | status:
  a/0: blocked held in stop, executing running stop hook, leader
  a/1: active, idle
  b/0: active, idle, leader
the leader's stop ends | a/0 | 1 remove:
  $JUJU_DISPATCH_PATH: hooks/remove
  $JUJU_HOOK_NAME: remove
  status-get --include-data:
    message: cleaning up prior to charm deletion
    status: maintenance
    status-data: {}
the leader's stop ends | status:
  a/0: blocked held in remove, executing running remove hook, leader
  a/1: active, idle
  b/0: active, idle, leader
the leader's remove ends | a/1 | 1 leader-elected:
  $JUJU_DEPARTING_UNIT: <absent>
  $JUJU_DISPATCH_PATH: hooks/leader-elected
  $JUJU_HOOK_NAME: leader-elected
  $JUJU_RELATION: <absent>
  $JUJU_RELATION_ID: <absent>
  $JUJU_REMOTE_APP: <absent>
  $JUJU_REMOTE_UNIT: <absent>
  goal-state:
    relations: {}
    units:
      a/1:
        since: <time>
        status: active
  is-leader: true
the leader's remove ends | status:
  a/1: active, idle, leader
  b/0: active, idle, leader
add a unit, and remove the only other one before the new one has a machine | juju:
  add-unit a: succeeds
  add-unit b: succeeds
  remove-unit --no-prompt a/1: succeeds
  remove-unit --no-prompt b/0: succeeds
add a unit, and remove the only other one before the new one has a machine | a/1 | 1 data-storage-detaching:
  $JUJU_DISPATCH_PATH: hooks/data-storage-detaching
  $JUJU_HOOK_NAME: data-storage-detaching
  $JUJU_STORAGE_ID: data/1
  $JUJU_STORAGE_KIND: filesystem
  $JUJU_STORAGE_LOCATION: /var/lib/juju/storage/data/1
  goal-state:
    relations: {}
    units:
      a/1:
        since: <time>
        status: dying
      a/2:
        since: <time>
        status: waiting
add a unit, and remove the only other one before the new one has a machine | a/2 | 1 data-storage-attached:
  $APT_LISTCHANGES_FRONTEND: none
  $CHARM_DIR: /var/lib/juju/agents/unit-a-2/charm
  $CLOUD_API_VERSION: ''
  $DEBIAN_FRONTEND: noninteractive
  $JUJU_AGENT_SOCKET_ADDRESS: <set>
  $JUJU_AGENT_SOCKET_NETWORK: unix
  $JUJU_API_ADDRESSES: <address>:17070
  $JUJU_AVAILABILITY_ZONE: <set>
  $JUJU_CHARM_DIR: /var/lib/juju/agents/unit-a-2/charm
  $JUJU_CHARM_FTP_PROXY: ''
  $JUJU_CHARM_HTTPS_PROXY: ''
  $JUJU_CHARM_HTTP_PROXY: ''
  $JUJU_CHARM_NO_PROXY: 127.0.0.1,localhost,::1
  $JUJU_CONTEXT_ID: <set>
  $JUJU_DISPATCH_PATH: hooks/data-storage-attached
  $JUJU_HOOK_NAME: data-storage-attached
  $JUJU_MACHINE_ID: '4'
  $JUJU_MODEL_NAME: <model>
  $JUJU_MODEL_UUID: <uuid>
  $JUJU_PRINCIPAL_UNIT: ''
  $JUJU_SLA: unsupported
  $JUJU_STORAGE_ID: data/2
  $JUJU_STORAGE_KIND: filesystem
  $JUJU_STORAGE_LOCATION: /var/lib/juju/storage/data/2
  $JUJU_UNIT_NAME: a/2
  $JUJU_VERSION: 3.6.<patch>
  $LANG: C.UTF-8
  $PATH: <set>
  $TERM: tmux-256color
  config-get:
    word: one
  goal-state:
    relations: {}
    units:
      a/1:
        since: <time>
        status: dying
      a/2:
        since: <time>
        status: waiting
  is-leader: false
  relation-ids out: []
  relation-ids peers: []
  secret-get --label shared:
    word: second
  status-get --include-data:
    message: agent initialising
    status: waiting
    status-data: {}
  storage-get -s data/2:
    kind: filesystem
    location: /var/lib/juju/storage/data/2
  storage-list:
  - data/2
add a unit, and remove the only other one before the new one has a machine | a/2 | 2 install:
  $JUJU_DISPATCH_PATH: hooks/install
  $JUJU_HOOK_NAME: install
  $JUJU_STORAGE_ID: <absent>
  $JUJU_STORAGE_KIND: <absent>
  $JUJU_STORAGE_LOCATION: <absent>
  goal-state:
    relations: {}
    units:
      a/1:
        since: <time>
        status: dying
      a/2:
        since: <time>
        status: maintenance
  status-get --include-data:
    message: installing charm software
    status: maintenance
    status-data: {}
add a unit, and remove the only other one before the new one has a machine | a/2 | 3 peers-relation-created:
  $JUJU_DISPATCH_PATH: hooks/peers-relation-created
  $JUJU_HOOK_NAME: peers-relation-created
  $JUJU_RELATION: peers
  $JUJU_RELATION_ID: peers:0
  $JUJU_REMOTE_APP: a
  $JUJU_REMOTE_UNIT: ''
  goal-state:
    relations: {}
    units:
      a/1:
        since: <time>
        status: dying
      a/2:
        since: <time>
        status: active
  relation-get -r peers:0 - a/0:
    egress-subnets: <address>/32
    ingress-address: <address>
    private-address: <address>
  relation-get -r peers:0 - a/1:
    egress-subnets: <address>/32
    from: follower
    ingress-address: <address>
    private-address: <address>
  relation-get -r peers:0 - a/2:
    egress-subnets: <address>/32
    ingress-address: <address>
    private-address: <address>
  relation-get -r peers:0 --app - a:
    from: leader
  relation-ids peers:
  - peers:0
  relation-list -r peers:0: []
  status-get --include-data:
    message: ''
    status: active
    status-data: {}
add a unit, and remove the only other one before the new one has a machine | a/2 | 4 leader-settings-changed:
  $JUJU_DISPATCH_PATH: hooks/leader-settings-changed
  $JUJU_HOOK_NAME: leader-settings-changed
  $JUJU_RELATION: <absent>
  $JUJU_RELATION_ID: <absent>
  $JUJU_REMOTE_APP: <absent>
  $JUJU_REMOTE_UNIT: <absent>
add a unit, and remove the only other one before the new one has a machine | a/2 | 5 secret-changed:
  $JUJU_DISPATCH_PATH: hooks/secret-changed
  $JUJU_HOOK_NAME: secret-changed
  $JUJU_SECRET_ID: secret:<secret>
  $JUJU_SECRET_LABEL: shared
add a unit, and remove the only other one before the new one has a machine | a/2 | 6 config-changed:
  $JUJU_DISPATCH_PATH: hooks/config-changed
  $JUJU_HOOK_NAME: config-changed
  $JUJU_SECRET_ID: <absent>
  $JUJU_SECRET_LABEL: <absent>
add a unit, and remove the only other one before the new one has a machine | a/2 | 7 start:
  $JUJU_DISPATCH_PATH: hooks/start
  $JUJU_HOOK_NAME: start
add a unit, and remove the only other one before the new one has a machine | a/2 | 8 peers-relation-changed:
  $JUJU_DISPATCH_PATH: hooks/peers-relation-changed
  $JUJU_HOOK_NAME: peers-relation-changed
  $JUJU_RELATION: peers
  $JUJU_RELATION_ID: peers:0
  $JUJU_REMOTE_APP: a
  $JUJU_REMOTE_UNIT: ''
add a unit, and remove the only other one before the new one has a machine | b/0 | 1 stop:
  $JUJU_DISPATCH_PATH: hooks/stop
  $JUJU_HOOK_NAME: stop
  $JUJU_RELATION: <absent>
  $JUJU_RELATION_ID: <absent>
  $JUJU_REMOTE_APP: <absent>
  $JUJU_REMOTE_UNIT: <absent>
  goal-state:
    relations: {}
    units:
      b/0:
        since: <time>
        status: dying
      b/2:
        since: <time>
        status: waiting
  relation-get -r in:2 --app - a: <absent>
  relation-get -r in:2 --app - b: <absent>
  relation-ids in: []
  relation-list -r in:2: <absent>
  status-get --include-data:
    message: stopping charm software
    status: maintenance
    status-data: {}
add a unit, and remove the only other one before the new one has a machine | b/2 | 1 install:
  $APT_LISTCHANGES_FRONTEND: none
  $CHARM_DIR: /var/lib/juju/agents/unit-b-2/charm
  $CLOUD_API_VERSION: ''
  $DEBIAN_FRONTEND: noninteractive
  $JUJU_AGENT_SOCKET_ADDRESS: <set>
  $JUJU_AGENT_SOCKET_NETWORK: unix
  $JUJU_API_ADDRESSES: <address>:17070
  $JUJU_AVAILABILITY_ZONE: <set>
  $JUJU_CHARM_DIR: /var/lib/juju/agents/unit-b-2/charm
  $JUJU_CHARM_FTP_PROXY: ''
  $JUJU_CHARM_HTTPS_PROXY: ''
  $JUJU_CHARM_HTTP_PROXY: ''
  $JUJU_CHARM_NO_PROXY: 127.0.0.1,localhost,::1
  $JUJU_CONTEXT_ID: <set>
  $JUJU_DISPATCH_PATH: hooks/install
  $JUJU_HOOK_NAME: install
  $JUJU_MACHINE_ID: '5'
  $JUJU_MODEL_NAME: <model>
  $JUJU_MODEL_UUID: <uuid>
  $JUJU_PRINCIPAL_UNIT: ''
  $JUJU_SLA: unsupported
  $JUJU_UNIT_NAME: b/2
  $JUJU_VERSION: 3.6.<patch>
  $LANG: C.UTF-8
  $PATH: <set>
  $TERM: tmux-256color
  config-get:
    token: secret:<secret>
    word: two
  goal-state:
    relations: {}
    units:
      b/0:
        since: <time>
        status: dying
      b/2:
        since: <time>
        status: maintenance
  is-leader: false
  relation-ids in: []
  relation-ids peers: []
  secret-get --label shared:
    word: first
  status-get --include-data:
    message: installing charm software
    status: maintenance
    status-data: {}
  storage-list: []
add a unit, and remove the only other one before the new one has a machine | b/2 | 2 peers-relation-created:
  $JUJU_DISPATCH_PATH: hooks/peers-relation-created
  $JUJU_HOOK_NAME: peers-relation-created
  $JUJU_RELATION: peers
  $JUJU_RELATION_ID: peers:1
  $JUJU_REMOTE_APP: b
  $JUJU_REMOTE_UNIT: ''
  goal-state:
    relations: {}
    units:
      b/0:
        since: <time>
        status: dying
      b/2:
        since: <time>
        status: active
  relation-get -r peers:1 - b/0:
    egress-subnets: <address>/32
    ingress-address: <address>
    private-address: <address>
  relation-get -r peers:1 - b/1:
    egress-subnets: <address>/32
    ingress-address: <address>
    private-address: <address>
  relation-get -r peers:1 - b/2:
    egress-subnets: <address>/32
    ingress-address: <address>
    private-address: <address>
  relation-get -r peers:1 --app - b:
    from: leader
  relation-ids peers:
  - peers:1
  relation-list -r peers:1: []
  status-get --include-data:
    message: ''
    status: active
    status-data: {}
add a unit, and remove the only other one before the new one has a machine | b/2 | 3 leader-settings-changed:
  $JUJU_DISPATCH_PATH: hooks/leader-settings-changed
  $JUJU_HOOK_NAME: leader-settings-changed
  $JUJU_RELATION: <absent>
  $JUJU_RELATION_ID: <absent>
  $JUJU_REMOTE_APP: <absent>
  $JUJU_REMOTE_UNIT: <absent>
add a unit, and remove the only other one before the new one has a machine | b/2 | 4 config-changed:
  $JUJU_DISPATCH_PATH: hooks/config-changed
  $JUJU_HOOK_NAME: config-changed
add a unit, and remove the only other one before the new one has a machine | b/2 | 5 start:
  $JUJU_DISPATCH_PATH: hooks/start
  $JUJU_HOOK_NAME: start
add a unit, and remove the only other one before the new one has a machine | b/2 | 6 peers-relation-changed:
  $JUJU_DISPATCH_PATH: hooks/peers-relation-changed
  $JUJU_HOOK_NAME: peers-relation-changed
  $JUJU_RELATION: peers
  $JUJU_RELATION_ID: peers:1
  $JUJU_REMOTE_APP: b
  $JUJU_REMOTE_UNIT: ''
add a unit, and remove the only other one before the new one has a machine | status:
  a/1: blocked held in data-storage-detaching, executing running data-storage-detaching hook, leader
  a/2: active, idle
  b/0: blocked held in stop, executing running stop hook, leader
  b/2: active, idle
the held hooks look again, and the new units write | juju:
  exec --unit a/2: succeeds
  exec --unit b/2: succeeds
the held hooks look again, and the new units write | a/1 | 1 still in data-storage-detaching:
  goal-state:
    relations: {}
    units:
      a/1:
        since: <time>
        status: dying
      a/2:
        since: <time>
        status: active
  relation-get -r peers:0 - a/2:
    egress-subnets: <address>/32
    from: new
    ingress-address: <address>
    private-address: <address>
the held hooks look again, and the new units write | a/2 | 1 juju exec:
  $APT_LISTCHANGES_FRONTEND: none
  $CHARM_DIR: /var/lib/juju/agents/unit-a-2/charm
  $CLOUD_API_VERSION: ''
  $DEBIAN_FRONTEND: noninteractive
  $JUJU_ACTION_NAME: juju-exec
  $JUJU_ACTION_TAG: <set>
  $JUJU_ACTION_UUID: <set>
  $JUJU_AGENT_SOCKET_ADDRESS: <set>
  $JUJU_AGENT_SOCKET_NETWORK: unix
  $JUJU_API_ADDRESSES: <address>:17070
  $JUJU_AVAILABILITY_ZONE: <set>
  $JUJU_CHARM_DIR: /var/lib/juju/agents/unit-a-2/charm
  $JUJU_CHARM_FTP_PROXY: ''
  $JUJU_CHARM_HTTPS_PROXY: ''
  $JUJU_CHARM_HTTP_PROXY: ''
  $JUJU_CHARM_NO_PROXY: 127.0.0.1,localhost,::1
  $JUJU_CONTEXT_ID: <set>
  $JUJU_HOOK_NAME: ''
  $JUJU_MACHINE_ID: '4'
  $JUJU_MODEL_NAME: <model>
  $JUJU_MODEL_UUID: <uuid>
  $JUJU_PRINCIPAL_UNIT: ''
  $JUJU_SLA: unsupported
  $JUJU_UNIT_NAME: a/2
  $JUJU_VERSION: 3.6.<patch>
  $LANG: C.UTF-8
  $PATH: <set>
  $TERM: tmux-256color
  relation-set -r $(relation-ids peers) from=new: ''
the held hooks look again, and the new units write | b/0 | 1 still in stop:
  goal-state:
    relations: {}
    units:
      b/0:
        since: <time>
        status: dying
      b/2:
        since: <time>
        status: active
  relation-get -r peers:1 - b/2:
    egress-subnets: <address>/32
    from: new
    ingress-address: <address>
    private-address: <address>
the held hooks look again, and the new units write | b/2 | 1 juju exec:
  $APT_LISTCHANGES_FRONTEND: none
  $CHARM_DIR: /var/lib/juju/agents/unit-b-2/charm
  $CLOUD_API_VERSION: ''
  $DEBIAN_FRONTEND: noninteractive
  $JUJU_ACTION_NAME: juju-exec
  $JUJU_ACTION_TAG: <set>
  $JUJU_ACTION_UUID: <set>
  $JUJU_AGENT_SOCKET_ADDRESS: <set>
  $JUJU_AGENT_SOCKET_NETWORK: unix
  $JUJU_API_ADDRESSES: <address>:17070
  $JUJU_AVAILABILITY_ZONE: <set>
  $JUJU_CHARM_DIR: /var/lib/juju/agents/unit-b-2/charm
  $JUJU_CHARM_FTP_PROXY: ''
  $JUJU_CHARM_HTTPS_PROXY: ''
  $JUJU_CHARM_HTTP_PROXY: ''
  $JUJU_CHARM_NO_PROXY: 127.0.0.1,localhost,::1
  $JUJU_CONTEXT_ID: <set>
  $JUJU_HOOK_NAME: ''
  $JUJU_MACHINE_ID: '5'
  $JUJU_MODEL_NAME: <model>
  $JUJU_MODEL_UUID: <uuid>
  $JUJU_PRINCIPAL_UNIT: ''
  $JUJU_SLA: unsupported
  $JUJU_UNIT_NAME: b/2
  $JUJU_VERSION: 3.6.<patch>
  $LANG: C.UTF-8
  $PATH: <set>
  $TERM: tmux-256color
  relation-set -r $(relation-ids peers) from=new: ''
the held hooks look again, and the new units write | status:
  a/1: blocked held in data-storage-detaching, executing running data-storage-detaching hook, leader
  a/2: active, idle
  b/0: blocked held in stop, executing running stop hook, leader
  b/2: active, idle
storage-detaching of the old unit ends | a/1 | 1 stop:
  $JUJU_DISPATCH_PATH: hooks/stop
  $JUJU_HOOK_NAME: stop
  $JUJU_STORAGE_ID: <absent>
  $JUJU_STORAGE_KIND: <absent>
  $JUJU_STORAGE_LOCATION: <absent>
  status-get --include-data:
    message: stopping charm software
    status: maintenance
    status-data: {}
  storage-get -s data/1: <absent>
  storage-list: []
storage-detaching of the old unit ends | status:
  a/1: blocked held in stop, executing running stop hook, leader
  a/2: active, idle
  b/0: blocked held in stop, executing running stop hook, leader
  b/2: active, idle
remove the application while a unit is in stop | juju:
  remove-application --no-prompt a: succeeds
remove the application while a unit is in stop | a/2 | 1 data-storage-detaching:
  $JUJU_DISPATCH_PATH: hooks/data-storage-detaching
  $JUJU_HOOK_NAME: data-storage-detaching
  $JUJU_RELATION: <absent>
  $JUJU_RELATION_ID: <absent>
  $JUJU_REMOTE_APP: <absent>
  $JUJU_REMOTE_UNIT: <absent>
  $JUJU_STORAGE_ID: data/2
  $JUJU_STORAGE_KIND: filesystem
  $JUJU_STORAGE_LOCATION: /var/lib/juju/storage/data/2
  goal-state:
    relations: {}
    units:
      a/1:
        since: <time>
        status: dying
      a/2:
        since: <time>
        status: dying
  relation-get -r peers:0 - a/2:
    egress-subnets: <address>/32
    from: new
    ingress-address: <address>
    private-address: <address>
remove the application while a unit is in stop | status:
  a/1: blocked held in stop, executing running stop hook, leader
  a/2: blocked held in data-storage-detaching, executing running data-storage-detaching hook
  b/0: blocked held in stop, executing running stop hook, leader
  b/2: active, idle
the held stop looks again, and the follower's storage-detaching ends | a/1 | 1 still in stop:
  goal-state:
    relations: {}
    units:
      a/1:
        since: <time>
        status: dying
      a/2:
        since: <time>
        status: dying
the held stop looks again, and the follower's storage-detaching ends | a/2 | 1 stop:
  $JUJU_DISPATCH_PATH: hooks/stop
  $JUJU_HOOK_NAME: stop
  $JUJU_STORAGE_ID: <absent>
  $JUJU_STORAGE_KIND: <absent>
  $JUJU_STORAGE_LOCATION: <absent>
  status-get --include-data:
    message: stopping charm software
    status: maintenance
    status-data: {}
  storage-get -s data/2: <absent>
  storage-list: []
the held stop looks again, and the follower's storage-detaching ends | status:
  a/1: blocked held in stop, executing running stop hook, leader
  a/2: blocked held in stop, executing running stop hook
  b/0: blocked held in stop, executing running stop hook, leader
  b/2: active, idle
stop ends on both units | a/1 | 1 remove:
  $JUJU_DISPATCH_PATH: hooks/remove
  $JUJU_HOOK_NAME: remove
  status-get --include-data:
    message: cleaning up prior to charm deletion
    status: maintenance
    status-data: {}
stop ends on both units | a/2 | 1 remove:
  $JUJU_DISPATCH_PATH: hooks/remove
  $JUJU_HOOK_NAME: remove
  status-get --include-data:
    message: cleaning up prior to charm deletion
    status: maintenance
    status-data: {}
stop ends on both units | status:
  a/1: blocked held in remove, executing running remove hook, leader
  a/2: blocked held in remove, executing running remove hook
  b/0: blocked held in stop, executing running stop hook, leader
  b/2: active, idle
remove ends on both units, and a unit in stop is removed by force | juju:
  remove-unit --no-prompt --force b/0: succeeds
remove ends on both units, and a unit in stop is removed by force | b/2 | 1 leader-elected:
  $JUJU_DISPATCH_PATH: hooks/leader-elected
  $JUJU_HOOK_NAME: leader-elected
  $JUJU_RELATION: <absent>
  $JUJU_RELATION_ID: <absent>
  $JUJU_REMOTE_APP: <absent>
  $JUJU_REMOTE_UNIT: <absent>
  goal-state:
    relations: {}
    units:
      b/2:
        since: <time>
        status: active
  is-leader: true
  relation-get -r peers:1 - b/2:
    egress-subnets: <address>/32
    from: new
    ingress-address: <address>
    private-address: <address>
remove ends on both units, and a unit in stop is removed by force | status:
  b/2: active, idle, leader
the last unit reboots | juju:
  config b word=reboot: succeeds
the last unit reboots | b/2 | 1 config-changed:
  $JUJU_DISPATCH_PATH: hooks/config-changed
  $JUJU_HOOK_NAME: config-changed
  config-get:
    token: secret:<secret>
    word: reboot
the last unit reboots | b/2 | 2 start:
  $JUJU_DISPATCH_PATH: hooks/start
  $JUJU_HOOK_NAME: start
the last unit reboots | status:
  b/2: active rebooted, idle, leader
remove the rebooted unit | juju:
  remove-unit --no-prompt b/2: succeeds
remove the rebooted unit | b/2 | 1 peers-relation-broken:
  $JUJU_DISPATCH_PATH: hooks/peers-relation-broken
  $JUJU_HOOK_NAME: peers-relation-broken
  $JUJU_RELATION: peers
  $JUJU_RELATION_ID: peers:1
  $JUJU_REMOTE_APP: ''
  $JUJU_REMOTE_UNIT: ''
  goal-state:
    relations: {}
    units:
      b/2:
        since: <time>
        status: dying
  status-get --include-data:
    message: rebooted
    status: active
    status-data: {}
remove the rebooted unit | status:
  b/2: blocked held in peers-relation-broken, executing running peers-relation-broken hook, leader
its relation-broken ends, and Juju has time to remove it in stop | b/2 | 1 stop:
  $JUJU_DISPATCH_PATH: hooks/stop
  $JUJU_HOOK_NAME: stop
  $JUJU_RELATION: <absent>
  $JUJU_RELATION_ID: <absent>
  $JUJU_REMOTE_APP: <absent>
  $JUJU_REMOTE_UNIT: <absent>
  relation-get -r peers:1 - b/0: <absent>
  relation-get -r peers:1 - b/1: <absent>
  relation-get -r peers:1 - b/2: <absent>
  relation-get -r peers:1 --app - b: <absent>
  relation-ids peers: []
  relation-list -r peers:1: <absent>
  status-get --include-data:
    message: stopping charm software
    status: maintenance
    status-data: {}
its relation-broken ends, and Juju has time to remove it in stop | status:
  b/2: blocked held in stop, executing running stop hook, leader
