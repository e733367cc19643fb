# Shelves two instances, which both hosts then pin. Rehearses their unshelves on empty hosts:
# twice on slow links, and once without a limit.
# The hosts must keep nothing, and the instances must still start. The times are printed, and do not fail the scenario.
REHEARSAL_MBIT=40

scenario rehearse
rehearse() {
  local image servers=() server before round host
  image=$(seeded_image tiny.qcow2)
  for round in 1 2; do servers+=("$(create "$image" c1)"); done
  for server in "${servers[@]}"; do shelve "$server"; done
  on controller quarry watch now > /dev/null
  for server in "${servers[@]}"; do POLL_SECONDS=2 wait_until 300 is_on_both_hosts "$(shelved_image "$server")"; done
  on controller quarry status | grep Shelved
  # The seeder is the only source, as after the loss of the hosts.
  for host in "${COMPUTES[@]}"; do on "$host" quarry gc --max 0 --yes > /dev/null; done
  POLL_SECONDS=2 wait_until 300 seeder_has_all
  before=$(stores)

  for host in "${HOSTS[@]}"; do slow_link "$host" ${REHEARSAL_MBIT}mbit; done
  for round in 1 2; do
    rehearse_shelved "$REHEARSAL_MBIT Mbit/s" --link ${REHEARSAL_MBIT}Mbit/s --origin-link ${REHEARSAL_MBIT}Mbit/s
    [ "$(stores)" = "$before" ] || fail "the hosts have changed: $(diff <(echo "$before") <(stores))"
  done
  for host in "${HOSTS[@]}"; do fast_link "$host"; done
  rehearse_shelved 'links without a limit'
  [ "$(stores)" = "$before" ] || fail "the hosts have changed: $(diff <(echo "$before") <(stores))"
  unshelve_prepared "${servers[0]}" c2
}

is_on_both_hosts() {
  on controller quarry pin --json |
    jq -e --arg id "$1" '[.pins[] | select(.image == $id and .owner == "shelve" and .state == "complete")] | length == 2' > /dev/null
}

seeder_has_all() { on controller quarry plan --shelved --all-zones --json | jq -e '.glanceBytes == 0' > /dev/null; }

# Prints the size of the store, the images, and the files of packs of each compute host.
stores() {
  local host
  for host in "${COMPUTES[@]}"; do
    on "$host" quarry status --json | jq .store.presentBytes
    on "$host" quarry images --json | jq -r '.[] | select(.localBytes) | .image'
    on "$host" find /var/lib/quarry -type f -path '*/packs/*' | sort
  done
}

# rehearse_shelved TITLE [OPTION...]
rehearse_shelved() {
  on controller quarry rehearse --shelved --all-zones --json "${@:2}" | tee "$CLOUD/logs/rehearsal.json" |
    jq -r --arg title "$1" 'def tenths: . * 10 | round / 10; def mib: . / 1048576 | round;
      "TIMING \($title): \(.seconds | tenths) s, forecast \(.forecastSeconds | tenths) s;" +
      " \(.storeBytes | mib) MiB from the store, forecast \(.forecastStoreBytes | mib) MiB; \(.hosts[0].why)"'
}
