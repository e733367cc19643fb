/**
 * Remembers which host groups have served which projects, by shelving or unshelving their instances. That decides where
 * a snapshot of unknown origin can be replicated: it may come from a host that its tenant shares with nobody.
 */
import { setRecent } from '@quarry/runtime';
import { findHome, type HostGroups } from '../groups.ts';
import type { ShelvedOn } from '../pin.ts';
import type { GlanceSnapshot } from './snapshots.ts';

/** A host that has served a project, and the host's group at that time. */
export interface ProjectVisit extends ShelvedOn {
  /** See `projectOf`. */
  readonly project: string;
  /** Unix time. */
  readonly atMs: number;
}

type Owners = Pick<GlanceSnapshot, 'dedupScope' | 'visibility' | 'owner' | 'instanceOwner'>;

export interface ServedProjects {
  /** Records a visit, unless the same group has served the project since. */
  note(visit: ProjectVisit): void;
  /** The latest visit of each project to each group. */
  all(): ProjectVisit[];
  /** Returns the groups that are allowed to store a snapshot whose shelving host is unknown. */
  groupsFor(snapshot: Owners & Pick<GlanceSnapshot, 'createdAtMs'>): ReadonlySet<string>;
}

export interface ServedProjectsDeps {
  readonly hostList: Pick<HostGroups, 'lastGroupOf'>;
  /** The cluster's only group, if the operator has declared that it can store the snapshots of every project. */
  readonly singleGroup: () => string | undefined;
  /** A visit does not count for a snapshot created more than this much later, because the tenant may have moved. */
  readonly recentMs: number;
  readonly onChange: () => void;
}

const MAX_PROJECTS = 65_536;

export function createServedProjects(deps: ServedProjectsDeps): ServedProjects {
  const { hostList, singleGroup, recentMs, onChange } = deps;
  const byProject = new Map<string, readonly ProjectVisit[]>();
  // A visit follows its host into another group exactly as the snapshots that the host has shelved do.
  const groupOf = (visit: ProjectVisit): string | undefined =>
    findHome([{ host: visit.host, shelvedOn: visit }], hostList)?.group;
  return {
    note(visit) {
      const group = groupOf(visit);
      const visits = byProject.get(visit.project) ?? [];
      if (visits.some((other) => other.atMs >= visit.atMs && groupOf(other) === group)) return;
      setRecent(byProject, visit.project, [...visits.filter((other) => groupOf(other) !== group), visit], MAX_PROJECTS);
      onChange();
    },
    all: () => [...byProject.values()].flat(),
    groupsFor({ createdAtMs = -Infinity, ...owners }) {
      const single = singleGroup();
      if (single !== undefined) return new Set([single]);
      const visits = (byProject.get(projectOf(owners) ?? '') ?? []).filter(
        ({ atMs }) => atMs >= createdAtMs - recentMs,
      );
      return new Set(visits.flatMap((visit) => groupOf(visit) ?? []));
    },
  };
}

/**
 * Identifies the tenant of a snapshot, or returns undefined if it is unknown. If an administrator shelves an instance,
 * the administrator's project owns the snapshot and shares it with the instance's. The owner is always part of the
 * result, so that a user cannot speak for another project.
 */
export function projectOf({ dedupScope, visibility, owner, instanceOwner }: Owners): string | undefined {
  if (instanceOwner === undefined) return visibility === 'shared' ? undefined : dedupScope;
  return instanceOwner === owner ? dedupScope : dedupScope && `${dedupScope} for ${instanceOwner}`;
}

/**
 * Chooses the group for new replicas among the result of `groupsFor`. A project that uses several groups may keep some
 * instances in one of them on purpose, so the choice is then left to the operator.
 */
export function onlyGroupOf(groups: ReadonlySet<string>): string | undefined {
  const [group, ...others] = groups;
  return others.length === 0 ? group : undefined;
}
