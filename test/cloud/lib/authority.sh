# The private certificate authority of the APIs. OpenStack's services and curl read AUTHORITIES. Quarry finds the
# authority in the trust store of the system, except on CA_FILE_HOST, where only origin.caFile has it.
AUTHORITIES=/shared/authorities.pem
CA_FILE_HOST=c2
CA_FILE=/etc/quarry/authorities.pem

# create_authority NAME: writes NAME.crt, and NAME.pem with a key and a certificate for haproxy, to shared/tls.
create_authority() {
  local file=$CLOUD/shared/tls/$1 new=(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365)
  mkdir -p "$CLOUD/shared/tls"
  "${new[@]}" -subj "/CN=$1" -addext keyUsage=critical,keyCertSign -keyout "$file.key" -out "$file.crt"
  "${new[@]}" -subj /CN=controller -CA "$file.crt" -CAkey "$file.key" -addext basicConstraints=CA:FALSE \
    -addext subjectAltName=DNS:controller -keyout - > "$file.pem"
}

# trust_authority NAME: all hosts trust this authority too. No service restarts.
trust_authority() {
  cat "$CLOUD/shared/tls/$1.crt" >> "$CLOUD$AUTHORITIES"
  on_each "${HOSTS[*]}" add_authority "$1"
}

add_authority() {
  if [ "$1" = $CA_FILE_HOST ]; then
    install -D -m 0644 "$CLOUD$AUTHORITIES" "$CLOUD/$1$CA_FILE"
  else
    on "$1" sh -c "cp /shared/tls/$2.crt /usr/local/share/ca-certificates/ && update-ca-certificates"
  fi
}

# use_certificate NAME: haproxy shows the certificate from this authority. A running one closes its connections.
use_certificate() {
  cp "$CLOUD/shared/tls/$1.pem" "$CLOUD/shared/api.pem"
  on controller systemctl try-restart haproxy
}
