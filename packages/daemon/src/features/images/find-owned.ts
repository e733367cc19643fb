/**
 * Finds the images of a project. Their records do not suffice, because a public record names no owner, and a private one
 * names the project that owned the image when it was signed.
 */
import { publicScope, type ImageRef } from '@quarry/content';
import type { GlanceOrigin } from '@quarry/origin';
import { messageOf, type Abortable } from '@quarry/runtime';
import type { ImageLifecycle } from '../../images/image-lifecycle.ts';
import type { ImageLabels } from '../../images/image-names.ts';

interface OwnedDeps {
  readonly glance: Pick<GlanceOrigin, 'listMetadata'> | undefined;
  readonly labels: Pick<ImageLabels, 'note' | 'ownedBy'>;
  readonly imageLifecycle: Pick<ImageLifecycle, 'isRetired'>;
}

export interface OwnedImages {
  /** Includes the deleted images that this host remembers, because Nova may still have their base files. */
  readonly all: readonly ImageRef[];
  /** The images among them that are or were public, of which a host that was offline may still have public records. */
  readonly ofPublic: readonly ImageRef[];
  /** Why the list may be incomplete. */
  readonly problem?: string;
}

/** Rejects only with the signal's reason. */
export async function findOwned(
  { glance, labels, imageLifecycle }: OwnedDeps,
  project: string,
  { signal }: Abortable,
): Promise<OwnedImages> {
  const ofPublic = new Set<ImageRef>();
  const owned = (): OwnedImages => {
    const all = labels.ownedBy(project);
    return { all, ofPublic: [...ofPublic.union(new Set(all.filter((ref) => imageLifecycle.isRetired(ref))))] };
  };
  try {
    // A purge ignores letter case, whereas Glance's filter may not.
    for (const owner of new Set([project, project.toLowerCase()]))
      for await (const { metadata } of glance?.listMetadata({ owner, signal }) ?? []) {
        labels.note(metadata.ref, metadata);
        const isOwned = metadata.owner?.toLowerCase() === project.toLowerCase();
        if (isOwned && metadata.dedupScope === publicScope && metadata.hash) ofPublic.add(metadata.ref);
      }
    return owned();
  } catch (error) {
    signal.throwIfAborted();
    return {
      ...owned(),
      problem: `cannot list the project's images (${messageOf(error)}): run the command again later`,
    };
  }
}
