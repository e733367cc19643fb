/** The owners of one lazy file. Each owner has a symbolic link to it, which the complete file eventually replaces. */
import { lstat } from 'node:fs/promises';
import { join } from 'node:path';
import { openImageFile } from '@quarry/download';
import { errorCode, exists, type Abortable } from '@quarry/runtime';
import { lazyInfoPath, lazyRawPath } from '../protocol/lazy-protocol.ts';
import type { LazyFilesDeps } from './lazy-deps.ts';
import type { LinkService } from './lazy-port.ts';
import { shortDigest } from './lazy-state.ts';
import type { SavedLazyState } from './saved-lazy-state.ts';

export interface LazyOwnersDeps extends LazyFilesDeps {
  readonly linkServiceOf: (directory: string) => LinkService | undefined;
}

/** Called when an owner no longer needs the file. `openedAtMs` is its value in `LazyState.owners`. */
type OnDone = (label: string, openedAtMs: number) => void;

/** How long after `open` an owner may still be creating its link. */
const LINK_WITHIN_MS = 600_000;
/** How long the lazy file is retained after a link is replaced, in case a program has just followed the old link. */
const LINGER_MS = 2000;

export class LazyOwners {
  readonly #deps: LazyOwnersDeps;
  readonly #saved: SavedLazyState;
  readonly #onDone: OnDone;
  /**
   * Owners that are being dropped, in the same format as `LazyState.owners`. No new hard link may be created for them,
   * because it would never be removed.
   */
  readonly #done = new Map<string, number>();

  constructor(deps: LazyOwnersDeps, saved: SavedLazyState, onDone: OnDone) {
    this.#deps = deps;
    this.#saved = saved;
    this.#onDone = onDone;
  }

  /** Resolves to the number of remaining owners. */
  async drop(label: string): Promise<number> {
    const owners = new Map(this.#saved.current.owners);
    if (!owners.delete(label)) return owners.size;
    await this.#deps.directoryOperations.remove(this.#hardLinkPath(label));
    await this.#saved.update({ owners });
    this.#done.delete(label);
    return owners.size;
  }

  /**
   * Drops the owners if a crash or an error left the file without `NAME.json`. Such owners will never receive a link,
   * and `quarry fuse` would remove the complete file. Resolves to whether all owners were dropped.
   */
  async dropUnannounced(options: Abortable): Promise<boolean> {
    const { directory, owners } = this.#saved.current;
    const linkService = this.#linkService;
    if (!linkService?.checkLink) return false;
    const failure = await lstat(lazyInfoPath(directory, this.#saved.name)).catch((error: unknown) => errorCode(error));
    if (failure !== 'ENOENT') return false;
    for (const [label, openedAtMs] of owners) {
      if ((await linkService.checkLink({ ...this.#link(label), mayRemove: false }, options)) !== 'missing')
        return false;
      this.#onDone(label, openedAtMs);
    }
    return true;
  }

  /**
   * Checks the links of idle owners, which do not need the complete file yet. An owner whose link is now in use stops
   * being idle, and an owner whose link is gone is dropped.
   */
  async checkIdleLinks(mayRemove: boolean, options: Abortable): Promise<void> {
    for (const [label, openedAtMs] of this.#saved.current.owners) {
      const found = (await this.#linkService?.checkLink?.({ ...this.#link(label), mayRemove }, options)) ?? 'used';
      if (found === 'used')
        await this.#saved.update({ idleOwners: this.#saved.current.idleOwners.filter((other) => other !== label) });
      const isGone = found === 'removed' || (found === 'missing' && !this.#mayStillLink(openedAtMs));
      if (isGone) this.#onDone(label, openedAtMs);
    }
  }

  /** Starts to replace each owner's link with the complete file. Returns one promise per owner. */
  replaceLinks(options: Abortable): Promise<void>[] {
    const linkService = this.#linkService;
    if (!linkService) return [];
    return Array.from(this.#saved.current.owners, (owner) => this.#replaceLink(linkService, owner, options));
  }

  /** Removes the links to a forged file. `status` lists its instances until Nova has downloaded the image again. */
  async abandonForged(options: Abortable): Promise<void> {
    for (const [label, openedAtMs] of this.#saved.current.owners) {
      const link = { ...this.#link(label), isReplaceable: true };
      const linkService = this.#linkService;
      const abandoned = await linkService?.abandonLink?.(link, options);
      if (!abandoned || (abandoned.isUsed && !(await exists(abandoned.path)))) continue;
      const instances = await linkService?.findInstances?.(link, options);
      this.#deps.logger.error('removed a forged lazy file; rebuild the instances that used it', {
        image: label,
        instances,
      });
      this.#onDone(label, openedAtMs);
    }
  }

  /**
   * Removes the links to a file whose missing chunks no host has, so that the owners download the image again. If a
   * running guest still has the file open, the file is retained and filled from the owner's new download.
   */
  async abandonIncomplete(options: Abortable): Promise<void> {
    const { rawImage, owners, isAbandoned } = this.#saved.current;
    const linkService = this.#linkService;
    if (!linkService?.abandonLink) return;
    if (!isAbandoned) await this.#saved.update({ isAbandoned: true });
    const isReplaceable = !this.#deps.images.hasTombstone(rawImage.record);
    for (const [label, openedAtMs] of owners) {
      const { path, isUsed } = await linkService.abandonLink({ ...this.#link(label), isReplaceable }, options);
      if (!isUsed) this.#onDone(label, openedAtMs);
      else if (isReplaceable && (await exists(path))) await this.#saved.update({ copy: path });
    }
  }

  async #replaceLink(
    linkService: LinkService,
    [label, openedAtMs]: readonly [string, number],
    options: Abortable,
  ): Promise<void> {
    if (this.#done.get(label) === openedAtMs) return this.#onDone(label, openedAtMs);
    const { clock, directoryOperations } = this.#deps;
    const { directory, isAbandoned = false } = this.#saved.current;
    const complete = lazyRawPath(directory, this.#saved.name);
    const path = this.#hardLinkPath(label);
    // Linux refuses the hard link if libvirt has changed the file's ownership, so fall back to a copy.
    if (!(await exists(path))) await directoryOperations.link(complete, path).catch(() => this.#copyTo(path, options));
    const isReplaced = await linkService.replaceLink({ ...this.#link(label), path, isAbandoned }, options);
    if (!isReplaced && this.#mayStillLink(openedAtMs)) return;
    await clock.sleep(LINGER_MS, options);
    this.#done.set(label, openedAtMs);
    this.#onDone(label, openedAtMs);
  }

  async #copyTo(path: string, options: Abortable): Promise<void> {
    const { rawImage, directory } = this.#saved.current;
    await using file = openImageFile(this.#deps, rawImage, { cacheFile: { directory }, isListed: false });
    await this.#deps.directoryOperations.rename(await file.link(options), path);
  }

  #mayStillLink(openedAtMs: number): boolean {
    return this.#deps.clock.wallMs() - openedAtMs < LINK_WITHIN_MS;
  }

  get #linkService(): LinkService | undefined {
    return this.#deps.linkServiceOf(this.#saved.current.directory);
  }

  #link(label: string): { readonly name: string; readonly directory: string; readonly label: string } {
    return { name: this.#saved.name, directory: this.#saved.current.directory, label };
  }

  #hardLinkPath(label: string): string {
    return join(this.#saved.current.directory, `${this.#saved.name}.${shortDigest(label)}.link`);
  }
}
