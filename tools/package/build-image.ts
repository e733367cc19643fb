import { execFileSync, spawnSync } from 'node:child_process';
import { copyFileSync, cpSync, mkdtempDisposableSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { normalizeModes } from './normalize-modes.ts';
import { root } from './stage-files.ts';

/** Returns the container engine to use, preferring podman over Docker. Exits if neither is installed. */
export function findEngine(): string {
  const engine = ['podman', 'docker'].find((name) => spawnSync(name, ['--version']).status === 0);
  if (engine !== undefined) return engine;
  console.error('Building the container image requires podman or docker, but neither is installed.');
  return process.exit(2);
}

/** Builds the container image from a .deb. If `base` is undefined, the Containerfile's default base image is used. */
export function buildImage(engine: string, deb: string, tag: string, base: string | undefined): void {
  using context = mkdtempDisposableSync(join(tmpdir(), 'quarry-image-'));
  cpSync(join(root, 'deploy/container'), context.path, { recursive: true });
  copyFileSync(deb, join(context.path, 'quarry.deb'));
  normalizeModes(context.path);
  const ofBase = base === undefined ? [] : ['--build-arg', `BASE=${base}`];
  const file = join(context.path, 'Containerfile');
  execFileSync(engine, ['build', '--network', 'host', '--file', file, '--tag', tag, ...ofBase, context.path], {
    stdio: ['ignore', 'inherit', 'inherit'],
  });
}
