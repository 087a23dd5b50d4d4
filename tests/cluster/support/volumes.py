"""File systems of their own for nodes, which can be paused as a cloud volume pauses."""
import contextlib
import fcntl
import os
import subprocess

from harness import Skip, check

FIFREEZE, FITHAW = 0xC0045877, 0xC0045878
BYTES_PER_NODE = 400 << 20  # sparse


class LoopDisk:
    """An ext4 that is loop-mounted at a new directory during the `with` block."""

    def __init__(self, path, size=BYTES_PER_NODE):
        self.path, self.size = path, size
        self.descriptor = None
        self.is_paused = False

    def __enter__(self):
        if os.geteuid() != 0:
            raise Skip("needs root, to mount a volume and freeze it")
        image = f"{self.path}.image"
        os.mkdir(self.path)
        with open(image, "wb") as file:
            file.truncate(self.size)
        for command in (["mkfs.ext4", "-q", image], ["mount", "-o", "loop", image, self.path]):
            if subprocess.run(command, check=False).returncode != 0:
                raise Skip("no volume can be made and mounted here")
        check(os.path.ismount(self.path), "a pause would freeze the machine's own file system")
        self.descriptor = os.open(self.path, os.O_RDONLY)
        return self

    def __exit__(self, *_):
        self.resume()
        os.close(self.descriptor)
        subprocess.run(["umount", "--lazy", self.path], check=True)

    def pause(self):
        fcntl.ioctl(self.descriptor, FIFREEZE, 0)
        self.is_paused = True

    def resume(self):
        if self.is_paused:
            fcntl.ioctl(self.descriptor, FITHAW, 0)
        self.is_paused = False


class Volume(LoopDisk):
    """A disk with the data directories and the logs of these nodes, which have not started yet.
    Leaving the `with` block ends them."""

    def __init__(self, *nodes):
        super().__init__(os.path.join(nodes[0].folder, "volume"), BYTES_PER_NODE * len(nodes))
        self.nodes = nodes

    def __enter__(self):
        super().__enter__()
        for node in self.nodes:
            node.data = os.path.join(self.path, str(node.number))
            node.log_path = f"{node.data}.log"
        return self

    def __exit__(self, *_):
        self.resume()
        for node in self.nodes:
            node.end()
            with open(os.path.join(node.folder, "log"), "w", encoding="utf-8") as kept:
                kept.write(node.tail(1000))
            node.log_path = kept.name
        super().__exit__()


@contextlib.contextmanager
def paused(*volumes):
    try:
        for volume in volumes:
            volume.pause()
        yield
    finally:
        for volume in volumes:
            volume.resume()
