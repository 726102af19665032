"""fsspec's own suite. Its fixtures write, so it runs on the files tree."""

import pytest
from fsspec.tests import abstract


class TestFilesTree(
    abstract.AbstractFixtures,
    abstract.AbstractCopyTests,
    abstract.AbstractGetTests,
    abstract.AbstractPutTests,
    abstract.AbstractOpenTests,
    abstract.AbstractPipeTests,
):
    @pytest.fixture
    def fs(self, mfs):
        return mfs

    @pytest.fixture
    def fs_path(self, tmp_path):
        return f"/suite/{tmp_path.name}"
