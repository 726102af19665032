import pytest
import tensorflow as tf


def labels(batches):
    return [labels.numpy().tolist() for _, labels in batches]


def test_epochs_and_resuming(make, epochs):
    first, second = make(), make()
    seen = labels(first.to_tensorflow().take(5))
    second.load_state_dict(first.state_dict())
    batches = second.to_tensorflow()
    assert batches.element_spec[0] == tf.TensorSpec([None, 2], tf.float32)
    assert seen + labels(batches) + labels(batches) == epochs


def test_a_number_that_would_change_is_refused(rounded):
    with pytest.raises(ValueError, match="would become"):
        list(rounded.to_tensorflow())


def test_exact_numbers_and_fractions_pass(loader_of):
    [(features, ids)] = loader_of({"features": [2**30, 0.1], "labels": 2**53 + 1}).to_tensorflow()
    assert (features.numpy().tolist(), ids.numpy().tolist()) == ([[2**30, pytest.approx(0.1)]], [2**53 + 1])


def test_keras_trains_on_it(make):
    model = tf.keras.Sequential([tf.keras.layers.Dense(1, kernel_initializer="zeros")])
    model.compile(tf.keras.optimizers.SGD(1e-4), "mse")
    before, after = model.fit(make().to_tensorflow().repeat(), epochs=2, steps_per_epoch=7, verbose=0).history["loss"]
    assert after < before / 2
