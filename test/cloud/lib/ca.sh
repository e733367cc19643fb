# The private certificate authority (CA) for the OpenStack APIs. The OpenStack services and curl read CA_BUNDLE. Quarry
# finds the CA in the system trust store, except on CA_FILE_HOST, where the CA is only in origin.caFile.
CA_BUNDLE=/shared/ca-bundle.pem
CA_FILE_HOST=c2
CA_FILE=/etc/quarry/ca-bundle.pem

# create_ca NAME: writes the CA certificate NAME.crt, and haproxy's key and certificate NAME.pem, to shared/tls.
create_ca() {
  local file=$CLOUD/shared/tls/$1 new=(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365)
  mkdir -p "$CLOUD/shared/tls"
  "${new[@]}" -subj "/CN=$1" -addext keyUsage=critical,keyCertSign -keyout "$file.key" -out "$file.crt"
  "${new[@]}" -subj /CN=controller -CA "$file.crt" -CAkey "$file.key" -addext basicConstraints=CA:FALSE \
    -addext subjectAltName=DNS:controller -keyout - > "$file.pem"
}

# trust_ca NAME: adds this CA to the trusted CAs of all hosts, without restarting any service.
trust_ca() {
  cat "$CLOUD/shared/tls/$1.crt" >> "$CLOUD$CA_BUNDLE"
  on_each "${HOSTS[*]}" install_ca "$1"
}

install_ca() {
  if [ "$1" = $CA_FILE_HOST ]; then
    install -D -m 0644 "$CLOUD$CA_BUNDLE" "$CLOUD/$1$CA_FILE"
  else
    on "$1" sh -c "cp /shared/tls/$2.crt /usr/local/share/ca-certificates/ && update-ca-certificates"
  fi
}

# use_certificate NAME: makes haproxy serve the certificate issued by this CA. A running haproxy drops its connections.
use_certificate() {
  cp "$CLOUD/shared/tls/$1.pem" "$CLOUD/shared/api.pem"
  on controller systemctl try-restart haproxy
}
