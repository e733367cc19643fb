import { CodedError } from '@quarry/runtime';

type DaemonErrorCode =
  /** The image is not known to this host. */
  | 'DAEMON_IMAGE_NOT_FOUND'
  /** The name or ID prefix matches several images, or the name does not belong to a public image. */
  | 'DAEMON_IMAGE_AMBIGUOUS'
  /** The file, directory or image to seed does not exist, or the origin cannot list its images. */
  | 'DAEMON_SEED_NOT_FOUND'
  /** The file is named like a Glance, Nova or Cinder file. It may be private, so it is not seeded. */
  | 'DAEMON_OPENSTACK_FILE'
  /** The request contains an invalid value, such as a malformed hash or path. */
  | 'DAEMON_BAD_REQUEST'
  /** Another host refused to report its downloads to this host. */
  | 'DAEMON_READ_REFUSED'
  /** The host accepts no new images because an operator is draining it. */
  | 'DAEMON_DRAINING'
  /** The destination file already exists. */
  | 'DAEMON_DESTINATION_EXISTS'
  /** This host does not have the image, and no connected host could have it. */
  | 'DAEMON_NO_PEERS'
  /** The cluster currently has no compute hosts. */
  | 'DAEMON_NO_NODES'
  /** The data directory cannot be created or used. */
  | 'DAEMON_DIRECTORY_UNUSABLE'
  /** A state file next to the cache, such as the prefetch state, cannot be opened or written. */
  | 'DAEMON_FILE_UNUSABLE';

export class DaemonError extends CodedError<DaemonErrorCode> {}
