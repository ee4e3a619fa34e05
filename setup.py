"""Installs dht.py as dht/__init__.py. Type checkers ignore a single module, for it can have no py.typed."""

from pathlib import Path

from setuptools import setup
from setuptools.command.build_py import build_py


class BuildAsPackage(build_py):
    def find_modules(self) -> list[tuple[str, str, str]]:
        return [("dht", "__init__", "httpapi/client/python/dht.py")]

    def run(self) -> None:
        super().run()
        if not getattr(self, "editable_mode", False):  # pip install -e builds nothing
            Path(self.build_lib, "dht", "py.typed").touch()


setup(cmdclass={"build_py": BuildAsPackage}, options={"egg_info": {"egg_base": "."}})
