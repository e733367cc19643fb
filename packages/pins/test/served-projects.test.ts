import { dedupScope } from '@quarry/content';
import { expect, test } from 'vitest';
import { createServedProjects, projectOf } from '../src/shelved/served-projects.ts';

const snapshotOf = (owner: string, instanceOwner: string | undefined) => ({
  dedupScope: dedupScope(`project:${owner}`),
  visibility: owner === instanceOwner ? 'private' : 'shared',
  owner,
  instanceOwner,
});

test("an administrator's shelve of one tenant's instance admits no other tenant's snapshots to the group", () => {
  const hostList = { lastGroupOf: () => 'pilot' };
  const served = createServedProjects({ hostList, singleGroup: () => undefined, recentMs: 1000, onChange() {} });
  for (const shelved of [snapshotOf('admin', 'anna'), snapshotOf('admin', undefined), snapshotOf('mallory', 'bert')]) {
    const project = projectOf(shelved);
    if (project !== undefined) served.note({ project, host: 'a', group: 'pilot', atMs: 0 });
  }
  expect([...served.groupsFor(snapshotOf('admin', 'anna'))]).toEqual(['pilot']);
  for (const other of [snapshotOf('admin', 'bert'), snapshotOf('admin', undefined), snapshotOf('bert', 'bert')])
    expect([...served.groupsFor(other)]).toEqual([]);
});
