import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { cpSync, mkdirSync, mkdtempDisposableSync, readdirSync, readFileSync, renameSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, relative, resolve } from 'node:path';
import {
  afterInstall,
  afterStop,
  beforeRemove,
  controlFiles,
  description,
  maintainer,
  summary,
} from './control-files.ts';
import { normalizeModes } from './normalize-modes.ts';
import { checkRuntime } from './runtime.ts';
import { filesBelow, root, type StagedFiles, withStagedFiles, write, zip } from './stage-files.ts';

const PACKERS = { deb: packDeb, rpm: packRpm };

/**
 * Builds a package of each format in `directory`, and returns their paths in the same order. Requires dpkg-deb or
 * rpmbuild. `isCompressed: false` is for packages that are installed on the spot, and takes seconds instead of a minute.
 */
export function makePackages<const Formats extends readonly (keyof typeof PACKERS)[]>(
  directory: string,
  formats: Formats,
  { isCompressed = true } = {},
): Promise<{ readonly [Index in keyof Formats]: string }> {
  mkdirSync(directory, { recursive: true });
  return withStagedFiles(
    (staged) =>
      formats.map((format) => {
        // Each format adds and moves files, so it gets its own tree of hard links.
        using tree = mkdtempDisposableSync(`${staged.directory}-`);
        execFileSync('cp', ['--archive', '--link', `${staged.directory}/.`, tree.path]);
        return PACKERS[format]({ ...staged, directory: tree.path }, directory, isCompressed);
      }) as { readonly [Index in keyof Formats]: string },
  );
}

const debArchitectures: Readonly<Record<string, string>> = { x64: 'amd64', arm64: 'arm64' };

function packDeb(
  { directory: stage, version, date, environment }: StagedFiles,
  directory: string,
  isCompressed: boolean,
): string {
  zip(join(stage, 'usr/share/doc/quarry/changelog.gz'), changelog(version, date));
  write(join(stage, 'usr/share/lintian/overrides/quarry'), overrides);
  const files = filesBelow(stage);
  const installedKib = Math.ceil(files.reduce((sum, file) => sum + statSync(join(stage, file)).size, 0) / 1024);
  const architecture = debArchitectures[process.arch] ?? process.arch;
  for (const [name, text] of Object.entries(controlFiles({ version, architecture, installedKib })))
    write(join(stage, 'DEBIAN', name), text, text.startsWith('#!') ? 0o755 : 0o644);
  write(join(stage, 'DEBIAN/md5sums'), files.map((file) => `${md5(join(stage, file))}  ${file}\n`).join(''));
  normalizeModes(stage);
  const path = join(directory, `quarry_${version}_${architecture}.deb`);
  const compression = isCompressed ? ['-Zxz', '-z6'] : ['-Znone'];
  execFileSync('dpkg-deb', ['--root-owner-group', ...compression, '--build', stage, path], {
    env: environment,
    stdio: ['ignore', 'ignore', 'inherit'],
  });
  return path;
}

const overrides = `# Upstream Node.js binary: no Debian release ships the version that Quarry is tested with
quarry: embedded-library *usr/lib/quarry/bin/node*
quarry: hardening-no-pie *usr/lib/quarry/bin/node*
# The maintainer scripts are short, and check whether systemd is running
quarry: maintainer-script-calls-systemctl *
`;

function changelog(version: string, date: Date): string {
  const day = date
    .toUTCString()
    .replace('GMT', '+0000')
    .replace(/^(\w+), (\d) /, '$1, 0$2 ');
  return `quarry (${version}) unstable; urgency=medium\n\n  * See NEWS.md.gz for changes that affect operators.\n\n -- ${maintainer}  ${day}\n`;
}

function md5(path: string): string {
  return createHash('md5').update(readFileSync(path)).digest('hex');
}

const rpmArchitectures: Readonly<Record<string, string>> = { x64: 'x86_64', arm64: 'aarch64' };

function packRpm(
  { directory: stage, version, environment }: StagedFiles,
  directory: string,
  isCompressed: boolean,
): string {
  const architecture = rpmArchitectures[process.arch] ?? process.arch;
  using work = mkdtempDisposableSync(join(tmpdir(), 'quarry-rpm-'));
  // Rocky Linux uses a different directory for zsh completions.
  renameSync(join(stage, 'usr/share/zsh/vendor-completions'), join(stage, 'usr/share/zsh/site-functions'));
  const licensePath = 'usr/share/licenses/quarry/LICENSE';
  mkdirSync(join(stage, licensePath, '..'), { recursive: true });
  cpSync(join(root, 'LICENSE'), join(stage, licensePath));
  normalizeModes(stage);
  const spec = join(work.path, 'quarry.spec');
  write(spec, specFile(stage, version, isCompressed));
  const defines = { _topdir: work.path, _rpmdir: directory, _rpmfilename: '%{name}-%{version}-%{release}.%{arch}.rpm' };
  const args = Object.entries(defines).flatMap(([name, value]) => ['--define', `${name} ${value}`]);
  execFileSync('rpmbuild', ['-bb', '--quiet', '--target', architecture, ...args, spec], {
    env: environment,
    stdio: ['ignore', 'ignore', 'inherit'],
  });
  return join(directory, `quarry-${version}-1.${architecture}.rpm`);
}

/**
 * Generates the RPM spec. The files are already staged, so rpmbuild only copies them. Dependencies use the package
 * names of Rocky Linux 9.
 */
function specFile(stage: string, version: string, isCompressed: boolean): string {
  return `%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none
%global _buildhost localhost
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1
%global _binary_payload ${isCompressed ? 'w12.zstdio' : 'w.ufdio'}

Name: quarry
Version: ${version}
Release: 1
Summary: ${summary}
License: Apache-2.0 AND BSD-3-Clause AND MIT
AutoReqProv: no
Requires: glibc >= 2.28
Requires: libatomic
Requires: libgcc
Requires: libstdc++
Requires(post): coreutils
Requires(post): shadow-utils
Recommends: qemu-img
Recommends: systemd

%description
${description}

%install
cp -a ${stage}/. %{buildroot}

%post
${afterInstall}

%preun
[ "$1" -eq 0 ] || exit 0
${beforeRemove}
${afterStop}

%postun
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
fi

%files
%defattr(-,root,root,-)
${[...ownDirectories(stage), ...filesBelow(stage).map(fileLine)].join('\n')}
`;
}

/** Returns `%dir` entries for the directories that only this package uses, so that RPM deletes them on removal. */
function ownDirectories(stage: string): readonly string[] {
  return readdirSync(stage, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isDirectory())
    .map((entry) => `/${relative(stage, join(entry.parentPath, entry.name))}`)
    .filter((path) => path.split('/').includes('quarry'))
    .sort()
    .map((path) => `%dir "${path}"`);
}

function fileLine(file: string): string {
  if (file.startsWith('etc/')) return `%config(noreplace) "/${file}"`;
  return `${file.startsWith('usr/share/licenses/') ? '%license ' : ''}"/${file}"`;
}

// `npm run deb` and `npm run rpm` write to the given directory, or to deploy/dist/ by default.
if (import.meta.main) {
  const [kind, directory = join(root, 'deploy/dist'), option] = process.argv.slice(2);
  checkRuntime();
  console.error('Building the package. This takes a minute or two.');
  const [path] = await makePackages(resolve(directory), [kind === 'rpm' ? 'rpm' : 'deb'], {
    isCompressed: option !== '--fast',
  });
  console.log(`${relative(process.cwd(), path)}: ${(statSync(path).size / 2 ** 20).toFixed(1)} MiB`);
}
