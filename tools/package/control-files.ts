/** The package maintainer. Set DEB_MAINTAINER when you build your own packages. */
export const maintainer: string = process.env.DEB_MAINTAINER || 'Quarry packagers <quarry@example.com>';

export const summary = 'peer-to-peer image cache for OpenStack Nova and Glance';

export const description = `Quarry splits disk images into content-addressed chunks. A compute host that
needs an image reads each chunk from its local cache or from a peer, uses the
Glance store only as a last resort, and reassembles the image bit for bit.
However many hosts unshelve instances concurrently, each byte is read from the
Glance store once. Nova needs no code changes, because the Quarry daemon serves
the Glance API to Nova on each compute host.`;

/** Listed in startup order. */
const UNITS =
  'quarry-seeder.service quarry-fuse.service quarry-writer.socket quarry-writer.service quarry-gateway.socket quarry-standby.service quarry-node.service quarry-compact.timer';
/** Package removal records lines such as "enable UNIT" and "start UNIT" here, for a reinstall to replay. */
const REMOVED = '/etc/quarry/removed-services';

/**
 * Post-install shell commands: create the service user, restart running daemons, and restore the services that an
 * earlier removal disabled.
 */
export const afterInstall = `if command -v systemd-sysusers >/dev/null 2>&1; then
    systemd-sysusers quarry.conf
elif ! getent passwd quarry >/dev/null; then
    useradd --system --user-group --home-dir /var/lib/quarry --no-create-home --shell /usr/sbin/nologin quarry
fi
install -d -o quarry -g quarry -m 0700 /var/lib/quarry
chgrp quarry /etc/quarry
chmod 0750 /etc/quarry
# Daemons load some code lazily, even during shutdown, so they run from this copy, which an upgrade does not overwrite.
code=$(mktemp -d /usr/lib/quarry/lib.XXXXXX)
cp -al /usr/lib/quarry/lib/. "$code"
ln -sfn "\${code##*/}" /usr/lib/quarry/lib.current
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    systemctl try-restart quarry-node.service quarry-seeder.service quarry-writer.service || true
    # The old standby served Nova while the daemons restarted, and can now be replaced.
    systemctl try-reload-or-restart quarry-standby.service || true
    # Only a restart preserves the FUSE mount. Stopping the service would cause I/O errors in guests.
    systemctl try-restart quarry-fuse.service || true
    if [ -e ${REMOVED} ]; then
        # RPM renames modified configuration files to *.rpmsave when it removes the package.
        for saved in /etc/quarry/quarry.toml.rpmsave /etc/quarry/seeder.toml.rpmsave; do
            if [ -e "$saved" ]; then mv "$saved" "\${saved%.rpmsave}"; fi
        done
        while read -r action unit; do systemctl "$action" "$unit" < /dev/null || true; done < ${REMOVED}
        rm ${REMOVED}
    fi
fi
for old in /usr/lib/quarry/lib.??????; do [ "$old" = "$code" ] || rm -rf "$old"; done`;

/** Pre-removal shell commands. They fail without changing anything if something still depends on Quarry. */
export const beforeRemove = `for_each_daemon() {
    for settings in /etc/quarry/quarry.toml /etc/quarry/seeder.toml; do
        [ ! -e $settings ] || quarry "$1" --config $settings > /dev/null || exit 1
    done
}
for_each_daemon dependents
# Record the service states before unmounting, because the unmount stops quarry-fuse.
services=$(for unit in ${UNITS}; do
    if systemctl is-enabled -q $unit 2>/dev/null; then echo "enable $unit"; fi
    if systemctl is-active -q $unit 2>/dev/null; then echo "start $unit"; fi
done)
# Guests would see I/O errors if the FUSE server stopped while they still use lazy files.
unmount_lazy_files() {
    grep -s ' fuse[.]quarry ' /proc/self/mounts | while read -r _ path _; do
        umount "$(printf %b "$path")" || return 1
    done
}
if ! unmount_lazy_files; then
    echo 'Cannot remove Quarry: a process still has a lazy file open. Run "quarry status" to identify it.' >&2
    exit 1
fi
if [ -d /run/systemd/system ]; then
    [ -z "$services" ] || echo "$services" >> ${REMOVED}
    systemctl disable --now quarry-compact.timer || true
    systemctl stop quarry-compact.service || true
    systemctl disable --now quarry-fuse.service || true
    unmount_lazy_files || true
    systemctl disable --now quarry-node.service quarry-seeder.service quarry-writer.socket || true
    # The socket unit refuses "systemctl stop", so stop it by starting a conflicting unit.
    systemd-run -q --wait -p Conflicts=quarry-gateway.socket -p After=quarry-gateway.socket true || true
    systemctl disable --now quarry-standby.service || true
fi`;

/** Shell commands that run after `beforeRemove`, once the daemons have stopped. */
export const afterStop = `for_each_daemon remove-images
if [ -d /run/systemd/system ]; then systemctl stop quarry.slice || true; fi
rm -rf /run/quarry-base-files /usr/lib/quarry/lib.current /usr/lib/quarry/lib.??????`;

/** Returns the contents of the .deb's control files, keyed by file name. */
export function controlFiles({ version, architecture, installedKib }: ControlFields): Readonly<Record<string, string>> {
  return {
    control: `Package: quarry
Version: ${version}
Architecture: ${architecture}
Maintainer: ${maintainer}
Installed-Size: ${installedKib}
Depends: libatomic1, libc6 (>= 2.28), libgcc-s1, libstdc++6 (>= 12)
Recommends: qemu-utils, systemd
Section: admin
Priority: optional
Description: ${summary}
${description.replaceAll(/^/gm, ' ')}
 .
 The package bundles Node.js. No service starts until Quarry is configured:
 see /usr/share/doc/quarry/install.md.gz.
`,
    conffiles: '/etc/quarry/quarry.toml\n/etc/quarry/seeder.toml\n',
    postinst: `#!/bin/sh
set -e
# Also run after a removal that was aborted when it had already stopped the services.
[ "$1" = configure ] || [ -e ${REMOVED} ] || exit 0
${afterInstall}
`,
    prerm: `#!/bin/sh
set -e
[ "$1" = remove ] || exit 0
${beforeRemove}
# Also stop manually started processes. Skip containerized daemons, which have the same path but a different root.
signal_all() {
    found=1
    for process in /proc/[0-9]*; do
        [ "$process/root" -ef / ] || continue
        case $(readlink "$process/exe") in
            /usr/lib/quarry/bin/node*) kill "-$1" "\${process#/proc/}" 2>/dev/null && found=0 ;;
        esac
    done
    return $found
}
signal_all TERM || true
for _ in $(seq 60); do
    signal_all 0 || break
    sleep 1
done
signal_all KILL || true
${afterStop}
`,
    postrm: `#!/bin/sh
set -e
if [ "$1" = purge ]; then
    for directory in /var/lib/quarry /var/lib/quarry-seeder /var/lib/quarry-standby /etc/quarry; do
        if mountpoint -q $directory; then find $directory -mindepth 1 -delete; else rm -rf $directory; fi
    done
    if getent passwd quarry >/dev/null; then userdel quarry || true; fi
fi
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
fi
`,
  };
}

export interface ControlFields {
  readonly version: string;
  /** Debian architecture name: amd64 or arm64. */
  readonly architecture: string;
  readonly installedKib: number;
}
