#!/bin/bash
# Sets up Glance under uWSGI instead of Debian's default, eventlet, with the options from Glance's documentation and
# Kolla.
# Workers are single-threaded, so each transfer occupies a worker until it finishes. The uWSGI router ("http") forwards
# chunked uploads, and closes the connection if a request has waited 60 s for a worker.
set -eu
. /shared/inside/common.sh
settings /etc/glance/glance-api.conf <<INI
[database]
$(database glance)
[paste_deploy]
flavor = keystone
$BEHIND_PROXY
$(authtoken | grep -v service_token_roles_required)
service_type = image
INI
cat > /etc/glance/glance-api-uwsgi.ini <<INI
[uwsgi]
plugins = python3,http
wsgi-file = /usr/bin/glance-wsgi-api
logto = /var/log/glance/glance-api.log
master = true
processes = 3
http = 127.0.0.1:19292
http-auto-chunked = true
http-chunked-input = true
http-raw-body = true
# Nova sends 1 MiB chunks, which exceed the default limit.
chunked-input-limit = 4194304
socket-timeout = 30
add-header = Connection: close
buffer-size = 65535
die-on-term = true
enable-threads = true
lazy-apps = true
# The master imports most of the code once, and each worker still initializes its own application.
shared-import = glance.common.wsgi_app
shared-import = keystonemiddleware.auth_token
thunder-lock = true
INI
install -D -m 0644 /dev/stdin /etc/systemd/system/glance-api.service.d/uwsgi.conf <<UNIT
[Service]
ExecStart=
ExecStart=/usr/bin/uwsgi-core --ini /etc/glance/glance-api-uwsgi.ini
UNIT
runuser -u glance -- glance-manage db_sync
