import { CodedError } from '@quarry/runtime';

type DaemonErrorCode =
  /** This host does not know the image. */
  | 'DAEMON_IMAGE_NOT_FOUND'
  /** Several images have this name or this start of an id, or the name is not that of a public image. */
  | 'DAEMON_IMAGE_AMBIGUOUS'
  /** The file, directory or image to seed does not exist, or the origin cannot list its images. */
  | 'DAEMON_SEED_NOT_FOUND'
  /** The file has a name that Glance, Nova or Cinder give their files. It may be private, so it is not seeded. */
  | 'DAEMON_OPENSTACK_FILE'
  /** A request has a wrong value, such as a hash or a path. */
  | 'DAEMON_BAD_REQUEST'
  /** Another host does not show its downloads to this host. */
  | 'DAEMON_READ_REFUSED'
  /** The host takes no new images because an operator drains it. */
  | 'DAEMON_DRAINING'
  /** The destination file exists. */
  | 'DAEMON_DESTINATION_EXISTS'
  /** This host does not have the image, and no connected host could have it. */
  | 'DAEMON_NO_PEERS'
  /** The cluster has no compute hosts now. */
  | 'DAEMON_NO_NODES'
  /** The data directory cannot be created or used. */
  | 'DAEMON_DIRECTORY_UNUSABLE'
  /** A file next to the cache, such as the state of a prefetch, cannot be opened or written. */
  | 'DAEMON_FILE_UNUSABLE';

export class DaemonError extends CodedError<DaemonErrorCode> {}
