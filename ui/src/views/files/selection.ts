/** Selects from dropped or chosen folders the entries that `ipfs-kit add -r` would add. Start at `select`. */
import type { Entry } from 'ipfs-kit-sdk'
import { IGNORE_FILE, IgnoreRules } from './ignore-rules'

/** A local file or folder. It is read on demand, so a folder that is left out costs nothing. */
export type Source = { name: string } & ({ read: () => Promise<File> } | { list: () => Promise<Source[]> })

export type Selected = Entry & { content?: File }

export interface LeftOut {
  hidden: string[]
  ignored: string[]
}

export function fromDrop(entry: FileSystemEntry): Source {
  const { name } = entry
  if (entry.isFile)
    return { name, read: () => new Promise((resolve, reject) => (entry as FileSystemFileEntry).file(resolve, reject)) }

  const list = async () => {
    const reader = (entry as FileSystemDirectoryEntry).createReader()
    const found: Source[] = []
    for (;;) {
      const batch = await new Promise<FileSystemEntry[]>((resolve, reject) => reader.readEntries(resolve, reject))
      if (!batch.length) return found
      found.push(...batch.map(fromDrop))
    }
  }
  return { name, list }
}

/** A file chooser gives a flat list, in which the first `depth` names of all paths are equal. */
export function fromChooser(files: File[], depth = 0): Source[] {
  const sources: Source[] = []
  const folders = new Map<string, File[]>()
  for (const file of files) {
    const [name = file.name, ...rest] = (file.webkitRelativePath || file.name).split('/').slice(depth)
    if (!rest.length) sources.push({ name, read: () => Promise.resolve(file) })
    else if (folders.has(name)) folders.get(name)?.push(file)
    else folders.set(name, [file])
  }

  for (const [name, inside] of folders)
    sources.push({ name, list: () => Promise.resolve(fromChooser(inside, depth + 1)) })
  return sources
}

async function withOwnRules(inherited: IgnoreRules, folder: string, children: Source[]): Promise<IgnoreRules> {
  const file = children.find(({ name }) => name === IGNORE_FILE)
  if (!file || !('read' in file)) return inherited

  try {
    return await inherited.with(await file.read())
  } catch (cause) {
    throw new Error(`Nothing was added, because ${folder}/${IGNORE_FILE} cannot be used: ${(cause as Error).message}`, {
      cause,
    })
  }
}

/** The roots themselves are always selected, as the arguments of the command are. */
export async function select(roots: Source[]): Promise<{ entries: Selected[]; leftOut: LeftOut }> {
  const leftOut: LeftOut = { hidden: [], ignored: [] }

  async function walk(source: Source, path: string, inherited: IgnoreRules): Promise<Selected[]> {
    if ('read' in source) return [{ path, content: await source.read() }]

    const children = await source.list()
    const rules = await withOwnRules(inherited, path, children)
    const walks = []
    for (const child of children) {
      const isFolder = 'list' in child
      const childPath = `${path}/${child.name}`
      if (rules.leavesOut(child.name, isFolder)) leftOut.ignored.push(childPath)
      else if (!child.name.startsWith('.'))
        walks.push(walk(child, childPath, isFolder ? rules.inside(child.name) : rules))
      else if (child.name !== IGNORE_FILE) leftOut.hidden.push(childPath)
    }
    return [{ path }, ...(await Promise.all(walks)).flat()]
  }

  const trees = await Promise.all(roots.map((root) => walk(root, root.name, new IgnoreRules())))
  return { entries: trees.flat(), leftOut }
}
