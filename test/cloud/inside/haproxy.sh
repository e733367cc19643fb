#!/bin/bash
# Runs haproxy with TLS on the standard Keystone, Nova and Glance ports. Each service listens on its port plus 10000.
# The long timeouts match Kolla's for Glance. haproxy logs one line per Glance request.
set -eu
sed -i 's/^UWSGI_PORT=/&1/' /etc/init.d/{keystone,nova-api}
cat > /etc/haproxy/haproxy.cfg <<'CONF'
global
  maxconn 1000
  nbthread 1
defaults
  mode http
  option forwardfor
  timeout connect 10s
  timeout client 6h
  timeout server 6h
listen keystone
  bind :5000 ssl crt /shared/api.pem alpn http/1.1
  http-request set-header X-Forwarded-Proto https
  option http-server-close
  server keystone 127.0.0.1:15000
listen nova
  bind :8774 ssl crt /shared/api.pem alpn http/1.1
  http-request set-header X-Forwarded-Proto https
  option http-server-close
  server nova 127.0.0.1:18774
listen glance
  bind :9292 ssl crt /shared/api.pem alpn http/1.1
  http-request set-header X-Forwarded-Proto https
  http-request set-var(txn.service_tokens) req.hdr_cnt(X-Service-Token)
  log stdout format raw daemon
  log-format "%ci %HM %HP status %ST bytes %B ms %Ta end %ts service-tokens %[var(txn.service_tokens)]"
  server glance 127.0.0.1:19292
CONF
systemctl enable -q --now haproxy
